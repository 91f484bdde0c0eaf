//! Builds the `EVAL` and `EVALSHA` commands that run a Lua script in Redis.

use redis::Cmd;

const KEY_COUNT_DIGITS: usize = 3;

/// A script and its hash. A server that has run the script accepts the hash instead of the code.
pub(crate) struct Script {
    code: String,
    hash: String,
}

impl Script {
    pub(crate) fn new(code: String) -> Self {
        let hash = redis::Script::new(&code).get_hash().to_owned();
        Self { code, hash }
    }

    pub(crate) fn call(&self) -> Call<'_> {
        Call {
            script: self,
            keys: Vec::new(),
            arguments: Vec::new(),
        }
    }
}

/// A script with its keys, all of one slot, and its arguments.
pub(crate) struct Call<'a> {
    script: &'a Script,
    keys: Vec<String>,
    arguments: Vec<Vec<u8>>,
}

impl Call<'_> {
    pub(crate) fn key(mut self, key: String) -> Self {
        self.keys.push(key);
        self
    }

    pub(crate) fn keys(mut self, keys: impl IntoIterator<Item = String>) -> Self {
        self.keys.extend(keys);
        self
    }

    pub(crate) fn arg(mut self, argument: impl AsRef<[u8]>) -> Self {
        self.arguments.push(argument.as_ref().to_vec());
        self
    }

    pub(crate) fn number(self, argument: impl ToString) -> Self {
        self.arg(argument.to_string())
    }

    /// All keys of a call are in the slot of this key.
    pub(super) fn first_key(&self) -> &str {
        self.keys.first().map(String::as_str).unwrap_or_default()
    }

    /// `EVALSHA`, for a server that has cached the script.
    pub(crate) fn by_hash(&self) -> Cmd {
        self.command("EVALSHA", &self.script.hash)
    }

    /// `EVAL`, which also caches the script on the server.
    pub(crate) fn by_code(&self) -> Cmd {
        self.command("EVAL", &self.script.code)
    }

    fn command(&self, name: &str, script: &str) -> Cmd {
        let lengths = self
            .keys
            .iter()
            .map(String::len)
            .chain(self.arguments.iter().map(Vec::len))
            .chain([name.len(), script.len(), KEY_COUNT_DIGITS]);
        let mut command = Cmd::with_capacity(lengths.clone().count(), lengths.sum());

        command.arg(name).arg(script).arg(self.keys.len()).arg(&self.keys);
        for argument in &self.arguments {
            command.arg(&argument[..]);
        }
        command
    }
}
