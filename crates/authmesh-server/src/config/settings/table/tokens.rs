//! Settings of token records.
//!
//! The doc comments in `settings!` are shown to users. The module `declare` describes the syntax.

use std::net::SocketAddr;

use super::*;
use crate::config::base::rules::backends;
use crate::config::settings::fields::SigningAlgorithm;

settings! {
    /// Token records store API keys, links, codes, refresh tokens and signing keys in a table in your database.
    /// Services in any language manage them through an HTTP API. Token records are disabled unless database is set.
    /// `authmesh tokens migrate` creates the table.
    pub struct Tokens in "tokens" {
        /// URL of the database: postgres://USER@HOST/DATABASE, or sqlite:///PATH if all nodes run on this machine. With
        /// PostgreSQL, use the primary, because a lagging replica can still report a revoked key as valid. You can also
        /// list all hosts, separated by commas; the node then uses the host that accepts writes.
        pub database: String = Unset { example: "postgres://auth@db.example.com/auth?sslmode=verify-full" },
            text("the URL of a database", backends::database_url);
        /// File that contains only the database password, at most 4,096 bytes. A trailing line break is ignored. The
        /// file is read for each new connection, so you can change the password without a restart.
        pub password_file: Option<PathBuf> = Unset { example: "/run/secrets/authmesh-database-password" },
            ValueKind::File;
        /// The password itself. It takes precedence over password_file.
        pub password: Option<Secret> = Unset { example: "" }, ValueKind::Password;
        /// Maximum size of this node's PostgreSQL connection pool. Keep the total across all nodes below PostgreSQL's
        /// max_connections, which is 100 by default.
        pub connections: u32 = Fixed("8"), count(1, 1000);
        /// File with the key ring that encrypts the signing keys and derives refresh tokens and codes. Create it with
        /// `authmesh keyring generate`. Do not reuse the cluster's key ring, because every service that has that key
        /// ring could then sign tokens. The file is reloaded when it changes and on SIGHUP.
        pub key_ring_file: PathBuf = Unset { example: "/run/secrets/authmesh-tokens-keyring" }, ValueKind::File;
        /// The issuer (iss) of the tokens that this node signs. The node serves the JWKS at /.well-known/jwks.json on
        /// server.listen. If other systems verify these tokens, configure your proxy to serve that path under this URL.
        pub issuer: String = Unset { example: "https://auth.example.com" }, text("a URL", rules::issuer_url);
        /// Accepted audiences (aud) of signed tokens. API keys are valid for all of these audiences.
        pub audience: Vec<String> = Unset { example: "orders-api" }, list("audiences", 1, 16, rules::audience);
        /// Prefix of new API keys, links and refresh tokens, so that people and secret scanners can recognize them.
        /// Existing tokens keep working if you change the prefix.
        pub prefix: String = Fixed("authmesh"), text("1 to 20 lower-case letters and digits", backends::token_prefix);
        /// Algorithm for new signing keys.
        pub algorithm: SigningAlgorithm = Fixed("ES256"), ValueKind::OneOf(SigningAlgorithm::KEYWORDS);
        /// Whether API keys that were imported from another system with `authmesh tokens import` are accepted. If true,
        /// the node queries the database for every opaque token that is not in L1.
        pub imported: bool = Fixed("false"), ValueKind::Bool;
        /// Address of the token records API. To call the API, a service needs an API key with a scope such as
        /// tokens:issue. Keep the API on your private network, and never expose it to browsers.
        pub listen: Option<SocketAddr> = Unset { example: "127.0.0.1:8450" }, ValueKind::Address { allow_off: true };
    }
}
