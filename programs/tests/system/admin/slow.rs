//! The log of slow requests.

use lockservice::testkit::wait_until;

use crate::support::group::{Group, TIMEOUT};
use crate::support::traced;

#[tokio::test]
async fn a_slow_request_is_logged_with_where_it_waited_and_its_trace() {
    for group in [Group::pair(), Group::cluster()] {
        let mut group = group.with(&["--slow=0".to_owned()]);
        group.start_all().await;
        let mut relaying = 0;
        for (server, address) in group.servers().addresses().iter().enumerate() {
            traced::open_session(address).await;
            let logged = || {
                let log = group.log(server);
                let mut requests = log.lines().filter(|line| line.contains("slow request"));
                let line = requests.find(|line| line.contains("open_session"));
                line.map(str::to_owned)
            };
            let is_logged = async || logged().is_some();
            wait_until("the request is logged", TIMEOUT, is_logged).await;
            let line = logged().expect("it is there");
            assert!(
                line.contains(&format!("trace_id={:x}", traced::TRACE)),
                "{line}"
            );
            assert!(line.contains("queued="), "{line}");
            relaying += usize::from(line.contains("relayed=true"));
        }
        assert_eq!(relaying, group.size() - 1, "all but the one that leads");
    }
}
