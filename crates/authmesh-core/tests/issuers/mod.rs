//! Many issuers in virtual time: learned by a template, hundreds side by side, and warming.

mod garbage;
mod isolation;
mod misspelled;
mod named_claims;
mod new_nodes;
mod provider;
mod published_keys;
mod replaced_keys;
mod templates;
mod warming;
