//! Draws the throughput of a comparison as an SVG bar chart, with one panel for each load.

use super::load::Load;

// All sizes are in pixels.
const PANEL_WIDTH: usize = 420;
const ROW_HEIGHT: usize = 20;
const LABEL_WIDTH: usize = 140;
const LONGEST_BAR: f64 = 200.0;
const MARGIN: usize = 16;

const COLUMNS: usize = 2;

/// The median throughput of a system under a load.
#[derive(Debug)]
pub(super) struct Bar {
    pub(super) load: Load,
    pub(super) system: String,
    pub(super) is_ours: bool,
    pub(super) per_second: f64,
}

/// Returns the SVG document. It has its own background, so that it is legible on a dark page.
pub(super) fn draw(loads: &[Load], bars: &[Bar]) -> String {
    let mut elements = Vec::new();
    let mut top = MARGIN;
    for row in loads.chunks(COLUMNS) {
        let mut most_bars = 0;
        for (column, load) in row.iter().enumerate() {
            let bars: Vec<_> = bars.iter().filter(|it| it.load == *load).collect();
            let left = MARGIN + column * PANEL_WIDTH;
            elements.push(format!(r#"<g transform="translate({left} {top})">"#));
            elements.extend(panel(*load, &bars));
            elements.push("</g>".to_owned());
            most_bars = most_bars.max(bars.len());
        }
        top += (most_bars + 1) * ROW_HEIGHT + MARGIN;
    }
    let width = 2 * MARGIN + COLUMNS * PANEL_WIDTH;
    format!(
        r##"<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{top}"
 viewBox="0 0 {width} {top}" font-family="sans-serif" font-size="12" fill="#1f2328">
<rect width="100%" height="100%" fill="#ffffff"/>
{}
</svg>
"##,
        elements.join("\n")
    )
}

fn panel(load: Load, bars: &[&Bar]) -> Vec<String> {
    let fastest = bars.iter().map(|it| it.per_second).fold(1.0, f64::max);
    let title = title(load);
    let mut elements = vec![format!(r#"<text y="12" font-weight="bold">{title}</text>"#)];
    for (index, bar) in bars.iter().enumerate() {
        let top = (index + 1) * ROW_HEIGHT;
        let length = LONGEST_BAR * bar.per_second / fastest;
        let colour = if bar.is_ours { "#0969da" } else { "#afb8c1" };
        let label = label(&bar.system);
        let thousands = bar.per_second / 1e3;
        let decimals = usize::from(thousands < 10.0);
        elements.push(format!(
            r#"<g transform="translate({LABEL_WIDTH} {top})">
<text x="-6" y="12" text-anchor="end">{label}</text>
<rect width="{length:.1}" height="15" fill="{colour}"/>
<text x="{length:.1}" dx="6" y="12">{thousands:.decimals$}k</text>
</g>"#
        ));
    }
    elements
}

fn title(load: Load) -> String {
    match (load.tasks, load.connections) {
        (_, clients) if load.is_contended => format!("Grants/s: {clients} clients want one lock"),
        (1, 1) => "Calls/s: one call at a time".to_owned(),
        (1, clients) => format!("Calls/s: {clients} clients with one call each"),
        (tasks, 1) => format!("Calls/s: {tasks} tasks share one client"),
        (tasks, clients) => format!("Calls/s: {clients} clients with {tasks} tasks each"),
    }
}

fn label(system: &str) -> &str {
    match system {
        "pair" => "lockservice pair",
        "cluster" => "lockservice cluster",
        "redis" => "Redis",
        "redis-wait" => "Redis with a replica",
        "postgres" => "PostgreSQL",
        "zookeeper" => "ZooKeeper",
        other => other,
    }
}
