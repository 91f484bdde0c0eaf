//! The section `[tokens]`.

use crate::config::tests::*;

/// The required settings, from line 4 on.
const REQUIRED: &str = "[tokens]\ndatabase = \"postgres://auth@127.0.0.1/auth\"\nkey_ring_file = \"ring\"\n\
                      issuer = \"https://auth.example.com\"\naudience = [\"orders-api\", \"billing-api\"]\n";

fn setup(more: &str) -> Setup {
    file(&format!("{REQUIRED}{more}"))
        .with("ring", "keys")
        .with("password", "s3cret of pg\n")
}

#[test]
fn token_records_can_replace_issuers() {
    let setup = Setup::new(format!(
        "{REQUIRED}password_file = \"password\"\nlisten = \"127.0.0.1:8450\"\n"
    ))
    .with("ring", "keys")
    .with("password", "s3cret of pg\n");
    let loaded = setup.loaded(&[]);
    assert!(loaded.warnings.is_empty(), "{:?}", loaded.warnings);
    let tokens = loaded.config.tokens.as_ref().unwrap();
    // Each connection reads the file, which may have another password by then.
    assert!(tokens.password.is_none());
    assert!(tokens.password_file.as_ref().unwrap().ends_with("password"));
    assert_eq!(tokens.connections, 8);
    assert_eq!((&*tokens.prefix, tokens.imported), ("authmesh", false));
    assert_eq!(tokens.listen.unwrap().port(), 8450);
    assert!(!format!("{loaded:?}{}", loaded.print()).contains("s3cret"));
    assert!(load("").config.tokens.is_none(), "there are none by default");
}

#[test]
fn contradictions_are_rejected() {
    setup("listen = \"127.0.0.1:8400\"\n").assert_rejected("9: tokens.listen is the same port as server.listen");
    setup("prefix = \"Acme\"\n").assert_rejected("9: tokens.prefix may contain only lower-case letters");
    setup("algorithm = \"HS256\"\n").assert_rejected("9: tokens.algorithm");
    setup("[cluster]\nkey_ring_file = \"ring\"\n")
        .assert_rejected("6: tokens.key_ring_file has the same keys as cluster.key_ring_file");
    setup("[[issuers]]\nurl = \"https://auth.example.com\"\naudience = \"a\"\n")
        .assert_rejected("7: tokens.issuer is also issuers[1].url");
    file("[tokens]\nissuer = \"https://auth.example.com\"\n")
        .assert_rejected("5: tokens.issuer is set, but tokens.database is not");
    let found = file("[tokens]\ndatabase = \"sqlite:///t.db\"\n").problems(&[]);
    for (at, missing) in ["key_ring_file", "issuer", "audience"].iter().enumerate() {
        assert!(
            found[at].contains(&format!("tokens.{missing} is missing")),
            "{found:#?}"
        );
    }
}

#[test]
fn remote_database_requires_certificate_verification() {
    let at = |host: &str| {
        let text = REQUIRED.replace("127.0.0.1", host);
        file(&text).with("ring", "keys").warnings(&[])
    };
    for host in [
        "db.example.com",
        "127.0.0.1,db.example.com",
        // Any public CA can issue a certificate that this mode accepts.
        "db.example.com/auth?sslmode=verify-ca#",
    ] {
        assert_one(&at(host), "tokens.database connects to another machine");
    }
    assert_one(
        &at("127.0.0.1/auth?connect_timeout=3&target_session_attrs=read-write#"),
        "tokens.database has the parameter connect_timeout, which has no effect",
    );
    assert_one(
        &at("127.0.0.1/auth?target_session_attrs=standby#"),
        "tokens.database selects a standby",
    );
    for host in [
        "db.example.com/auth?sslmode=verify-full#",
        "a.example.com,b.example.com:5433/auth?sslmode=verify-full&target_session_attrs=read-write#",
        "localhost",
        "[::1]:5432",
        "%2Frun%2Fpostgresql",
    ] {
        assert_eq!(at(host), [""; 0], "{host}");
    }
}
