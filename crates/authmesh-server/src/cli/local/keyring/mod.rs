//! `authmesh keyring`: creates and changes key ring files.

pub(crate) mod count;
mod status;
mod table;

use std::path::PathBuf;

use clap::{Args, Subcommand};

use crate::cli::common::io::{Exit, Failure, Io};
use crate::cli::common::text::{path_name, sanitize};
use authmesh_core::keyring::{Place, RingFile};

const ROTATION_HELP: &str = "\
To rotate keys without downtime:
  1. Add a new key that only decrypts:
       authmesh keyring generate --add --standby FILE
  2. Copy the file to every node. Nodes reload it within 5 s, or immediately on SIGHUP.
  3. Start encrypting with the new key:
       authmesh keyring promote KEY FILE
  4. Copy the file to every node again.
  5. Wait until this command shows the old key as removable:
       authmesh keyring status --config authmesh.toml
  6. Remove the old key:
       authmesh keyring remove KEY FILE

If all nodes read the same file, `authmesh keyring generate --add FILE` replaces steps 1 to 4.

For the key ring of token records, pass its file in step 5:
  authmesh keyring status tokens-ring.toml --config authmesh.toml

Exit codes:
  0  done
  2  usage error, or the key ring could not be read, changed or written";

/// `authmesh keyring ...`
#[derive(Subcommand)]
pub(crate) enum KeyringCommand {
    /// Create a key ring with random keys, or add a key to an existing key ring
    Generate(GenerateArgs),
    /// Make a key the active encryption key of a key ring file
    Promote(KeyArgs),
    /// Remove an encryption key from a key ring file
    Remove(KeyArgs),
    /// Show the key IDs in a key ring file, and how much stored data depends on each key
    Status(status::KeyringStatusArgs),
}

#[derive(Args)]
#[command(after_help = ROTATION_HELP)]
pub(crate) struct GenerateArgs {
    /// File to write, with mode 0600 [default: standard output]
    #[arg(value_name = "FILE", required_if_eq("add", "true"))]
    file: Option<PathBuf>,
    /// Add a key to an existing file. The new key becomes the encryption key, and the older keys only decrypt
    #[arg(long)]
    add: bool,
    /// With --add: use the new key only for decryption until you promote it
    #[arg(long, requires = "add")]
    standby: bool,
}

#[derive(Args)]
#[command(after_help = ROTATION_HELP)]
pub(crate) struct KeyArgs {
    /// ID of the key, as shown by `authmesh keyring status`
    #[arg(value_name = "KEY")]
    key: String,
    /// Key ring file
    #[arg(value_name = "FILE")]
    file: PathBuf,
}

pub(crate) fn run(command: &KeyringCommand, io: &mut Io<'_>) -> Result<Exit, Failure> {
    match command {
        KeyringCommand::Generate(args) => generate(args, io),
        KeyringCommand::Promote(args) => change_key(
            args,
            io,
            RingFile::promote,
            "encrypts from now on. The other keys only decrypt",
        ),
        KeyringCommand::Remove(args) => change_key(
            args,
            io,
            RingFile::remove,
            "was removed. Data encrypted with this key can no longer be read",
        ),
        KeyringCommand::Status(args) => status::run(args, io),
    }
}

fn generate(args: &GenerateArgs, io: &mut Io<'_>) -> Result<Exit, Failure> {
    let Some(file) = &args.file else {
        let ring = RingFile::generate().and_then(|ring| ring.to_toml());
        io.stdout.write_all(ring.map_err(Failure::new)?.as_bytes())?;
        return Ok(Exit::Success);
    };

    if !args.add {
        let ring = RingFile::generate().map_err(Failure::new)?;
        ring.create(file).map_err(|error| Failure::new(error.to_string()))?;
        writeln!(
            io.stdout,
            "{}: created a key ring with mode 0600. Copy the file to every node and set cluster.key_ring_file (for \
             token records: tokens.key_ring_file).",
            path_name(file)
        )?;
        return Ok(Exit::Success);
    }

    let mut ring = RingFile::read(file).map_err(|error| Failure::new(error.to_string()))?;
    // The first key of a ring encrypts, and the others only decrypt.
    let place = if args.standby { Place::Last } else { Place::First };
    let id = ring
        .add(place)
        .and_then(|()| {
            let ids: Vec<_> = ring.ring()?.key_ids().collect();
            let new_id = if args.standby { ids.last() } else { ids.first() };
            Ok(new_id.map(ToString::to_string).unwrap_or_default())
        })
        .map_err(|reason| Failure::new(format!("{}: {reason}", path_name(file))))?;
    ring.replace(file).map_err(|error| Failure::new(error.to_string()))?;

    let effect = if args.standby {
        format!(
            "was added for decryption only. When every node has this file, run `authmesh keyring promote {id} {}`",
            path_name(file)
        )
    } else {
        "encrypts from now on. The other keys only decrypt".to_owned()
    };
    writeln!(io.stdout, "{}: key {id} {effect}.", path_name(file))?;
    Ok(Exit::Success)
}

/// Applies `change`, which returns whether the key exists, and then prints `effect` after the key's ID.
fn change_key(
    args: &KeyArgs,
    io: &mut Io<'_>,
    change: impl FnOnce(&mut RingFile, &str) -> Result<bool, String>,
    effect: &str,
) -> Result<Exit, Failure> {
    let name = path_name(&args.file);
    let mut ring = RingFile::read(&args.file).map_err(|error| Failure::new(error.to_string()))?;
    if !change(&mut ring, &args.key).map_err(|reason| Failure::new(format!("{name}: {reason}")))? {
        return Err(Failure::new(format!(
            "{name}: there is no encryption key with the ID {}. Run `authmesh keyring status {name}` to list the IDs",
            shown_id(&args.key)
        )));
    }
    ring.replace(&args.file)
        .map_err(|error| Failure::new(error.to_string()))?;
    writeln!(io.stdout, "{name}: key {} {effect}.", shown_id(&args.key))?;
    Ok(Exit::Success)
}

/// IDs have 16 hexadecimal digits. A longer value is not repeated, because it may be the key itself.
fn shown_id(id: &str) -> String {
    if id.len() <= 16 {
        sanitize(id)
    } else {
        "(not shown: IDs have only 16 digits)".to_owned()
    }
}
