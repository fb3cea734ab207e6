//! One address for all servers, at a real nginx that knows nothing of their health.
//!
//! Plain HTTP is proxied by request, as in the manual. TLS and the clerks' protocol are proxied by
//! connection, as by a Kubernetes service.

use std::fs;
use std::path::Path;

use lockservice::testkit::Process;
use lockservice::transport::Addr;
use lockservice_test_support::deployment::{Deployment, Ports};
use lockservice_test_support::wait::{Verdict, ensure, until};
use tokio::net::TcpStream;

use crate::settings::on_path;

pub(crate) struct Nginx {
    pub(crate) ports: Ports,
    _process: Process,
}

impl Nginx {
    pub(crate) async fn start(servers: &Deployment, dir: &Path) -> Verdict<Self> {
        let program = on_path("nginx").ok_or("put nginx on the PATH, or set STRESS_NGINX=false")?;
        let ports = Ports::reserve(1)?;
        fs::write(
            dir.join("nginx.conf"),
            configuration(&program, servers, &ports),
        )?;
        let prefix = dir.display().to_string();
        let words = ["-p", &prefix, "-c", "nginx.conf", "-e", "stderr"];
        let mut process = Process::start("nginx", &program, words, dir.join("nginx.log"))?;
        until("nginx", async || {
            let is_running = process.status().is_none();
            ensure!(is_running, "nginx has exited: {}", process.log());
            Ok(TcpStream::connect(ports.http[0].to_string()).await.is_ok())
        })
        .await?;
        Ok(Self {
            ports,
            _process: process,
        })
    }
}

fn configuration(program: &Path, servers: &Deployment, ports: &Ports) -> String {
    let mut lines = Vec::new();
    // Debian ships the stream module in a separate package, so nginx has to load it.
    let module = program.with_file_name("../lib/nginx/modules/ngx_stream_module.so");
    if module.exists() {
        lines.push(format!("load_module \"{}\";", module.display()));
    }
    lines.push("daemon off; master_process off; pid nginx.pid; error_log stderr;".to_owned());
    lines.push("events { worker_connections 16384; }".to_owned());
    let rpc = route("rpc", &ports.rpc[0], &servers.ports.rpc, "proxy_pass rpc;");
    let api = |action| route("api", &ports.http[0], &servers.ports.http, action);
    if servers.has_tls {
        lines.push(format!("stream {{ {rpc} {} }}", api("proxy_pass api;")));
    } else {
        let api = api("location / { proxy_pass http://api; }");
        let options = "access_log off; proxy_set_header Host $host; proxy_read_timeout 1h;";
        let modules = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
        let paths = modules.map(|it| format!("{it}_temp_path nginx;")).join(" ");
        lines.push(format!("stream {{ {rpc} }}"));
        lines.push(format!("http {{ {options} {paths} {api} }}"));
    }
    lines.join("\n")
}

fn route(name: &str, listen: &Addr, servers: &[Addr], action: &str) -> String {
    // By default, nginx avoids a server for 10 s after a failure. The controls would not see that
    // outage, so `max_fails=0` turns it off.
    let servers = servers.iter().map(|it| format!("server {it} max_fails=0;"));
    let servers = servers.collect::<Vec<_>>().join(" ");
    format!("upstream {name} {{ {servers} }} server {{ listen {listen}; {action} }}")
}
