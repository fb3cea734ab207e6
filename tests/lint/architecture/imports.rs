//! Checks that no files import each other in a circle, so that each can be read after those that it
//! uses. A module and its submodules count as one.

use std::collections::{BTreeMap, BTreeSet};

use super::{Source, sources};

/// The path of a module in its crate.
type Module = Vec<String>;

#[test]
fn no_files_import_each_other_in_a_circle() {
    for directory in ["src/", "programs/src/"] {
        let sources = sources().into_iter();
        let files = sources.filter_map(|source| {
            let module = module(source.path.strip_prefix(directory)?);
            Some((module, statements(&source)))
        });
        let circles = circles(&files.collect());
        assert!(circles.is_empty(), "in or above a circle: {circles:#?}");
    }
}

#[test]
fn a_circle_is_found_and_a_module_may_use_its_submodule() {
    let circle = |imports: [(&str, &str); 3]| {
        let file = |(path, import): (&str, &str)| (module(path), vec![import.to_owned()]);
        let circles = circles(&imports.map(file).into());
        circles
            .into_keys()
            .map(|module| module.join("::"))
            .collect::<Vec<_>>()
    };
    let alone = ("c.rs", "std::fmt");
    let mutual = [("a.rs", "super::b::{B, C}"), ("b.rs", "crate::a::A"), alone];
    assert_eq!(circle(mutual), ["a", "b"]);
    let nested = [("a.rs", "self::b::B"), ("a/b.rs", "super::A"), alone];
    assert_eq!(circle(nested), [""; 0]);
}

/// Returns the files that are in an import cycle or import from one, with their imports.
fn circles(files: &BTreeMap<Module, Vec<String>>) -> BTreeMap<Module, BTreeSet<Module>> {
    let mut imports = imports(files);
    // A file that imports none of the remaining files is not in a cycle.
    while let Some(free) = free(&imports) {
        imports.remove(&free);
    }
    imports
}

fn free(imports: &BTreeMap<Module, BTreeSet<Module>>) -> Option<Module> {
    let is_left = |module: &Module| imports.contains_key(module);
    let mut modules = imports.iter();
    let free = modules.find(|(_, imported)| !imported.iter().any(is_left));
    free.map(|(module, _)| module.clone())
}

fn module(path: &str) -> Module {
    let path = path.strip_suffix(".rs").expect("a source file");
    let path = if path == "lib" { "" } else { path };
    let names = path.split('/').filter(|name| !name.is_empty());
    names.map(str::to_owned).collect()
}

/// Returns what follows `use` in each statement of a file.
fn statements(source: &Source) -> Vec<String> {
    let mut lines = source.lines.iter().map(|(_, line)| line.trim());
    let mut statements = Vec::new();
    while let Some(line) = lines.next() {
        let begins = line.starts_with("use ") || line.starts_with("pub") && line.contains(" use ");
        let Some((_, import)) = line.split_once("use ").filter(|_| begins) else {
            continue;
        };
        let mut statement = import.to_owned();
        while !statement.ends_with(';') {
            statement += lines.next().expect("a statement ends");
        }
        statement.pop();
        statements.push(statement);
    }
    statements
}

/// Returns the modules that each file imports from, without its own submodules and parents.
fn imports(files: &BTreeMap<Module, Vec<String>>) -> BTreeMap<Module, BTreeSet<Module>> {
    let of_file = |(file, statements): (&Module, &Vec<String>)| {
        let mut paths = Vec::new();
        for import in statements {
            expand("", import, &mut paths);
        }
        let imported = paths.iter().filter_map(|path| resolve(files, file, path));
        let others = imported.filter(|it| !it.starts_with(file) && !file.starts_with(it));
        (file.clone(), others.collect())
    };
    files.iter().map(of_file).collect()
}

/// Adds the path of each import in `a::{b, c::d}`.
fn expand(prefix: &str, import: &str, paths: &mut Vec<String>) {
    let Some((begin, list)) = import.split_once('{') else {
        return paths.push(format!("{prefix}{}", import.trim()));
    };
    let prefix = format!("{prefix}{}", begin.trim());
    let list = list.trim_end().strip_suffix('}').expect("it is closed");
    let mut depth = 0;
    let items = list.split(|char| {
        depth += i32::from(char == '{') - i32::from(char == '}');
        char == ',' && depth == 0
    });
    for item in items.filter(|item| !item.trim().is_empty()) {
        expand(&prefix, item, paths);
    }
}

/// Returns the module of this crate that has the imported item.
fn resolve(files: &BTreeMap<Module, Vec<String>>, file: &Module, path: &str) -> Option<Module> {
    let mut names: Vec<_> = path.split("::").map(str::to_owned).collect();
    let mut module = match names[0].as_str() {
        "crate" => Vec::new(),
        "self" | "super" => file.clone(),
        _ => return None,
    };
    while matches!(names.first()?.as_str(), "crate" | "self" | "super") {
        if names.remove(0) == "super" {
            module.pop();
        }
    }
    module.extend(names);
    while !files.contains_key(&module) {
        module.pop()?;
    }
    Some(module)
}

#[test]
fn imports_are_found_in_lists() {
    let mut paths = Vec::new();
    expand("", "crate::a::{self, b::{C, d}, E}", &mut paths);
    assert_eq!(
        paths,
        [
            "crate::a::self",
            "crate::a::b::C",
            "crate::a::b::d",
            "crate::a::E"
        ]
    );
}
