//! An application reads its servers from its own configuration file.

use lockservice::Servers;

#[derive(Debug, serde::Deserialize)]
struct Settings {
    servers: Servers,
}

fn read(value: &str) -> Result<Servers, String> {
    let settings = toml::from_str::<Settings>(&format!("servers = {value}"));
    settings.map(|it| it.servers).map_err(|it| it.to_string())
}

#[test]
fn servers_are_read_from_a_list_or_from_a_string() {
    let pair = Servers::new("a:1", "b:2").expect("two addresses");
    for value in [r#"["a:1", " b:2"]"#, r#""a:1, b:2""#] {
        assert_eq!(read(value).as_ref(), Ok(&pair));
        assert_eq!(serde_json::from_str(value).ok().as_ref(), Some(&pair));
    }
    let binary = postcard::to_vec(&pair).expect("it is encoded");
    assert_eq!(postcard::from_bytes(&binary), Ok(pair));
    for wrong in ["[]", r#"["a:1", "a:1"]"#, r#"["a:1,b:2"]"#, "[5100]"] {
        assert!(read(wrong).is_err(), "{wrong}");
    }
    assert!(read("5100").is_err_and(|it| it.contains("a list of addresses")));
}
