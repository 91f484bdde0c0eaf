//! Finds the public items of crates by parsing their source, which takes seconds where rustdoc takes minutes.
//!
//! All features count as enabled. Macros are not expanded, but a macro's input is read if it consists of items.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use syn::{Attribute, Ident, ImplItem, Item, ItemImpl, ItemMod, Meta, TraitItem, Type, UseTree, Visibility};

use crate::{Error, Result};

/// The declarations of several crates.
#[derive(Debug, Default)]
pub(super) struct Sources {
    /// By the path of the module, private modules included.
    modules: BTreeMap<String, Vec<Declaration>>,
    members: Vec<Member>,
}

#[derive(Debug)]
struct Declaration {
    kind: DeclarationKind,
    is_public: bool,
    is_hidden: bool,
}

#[derive(Debug)]
enum DeclarationKind {
    Item { name: String },
    Import { name: String, source: Vec<String> },
    Glob { source: Vec<String> },
}

/// A public field, variant, method or associated item.
#[derive(Debug)]
pub(super) struct Member {
    module: String,
    /// The type or trait, as `module` spells it.
    owner: Vec<String>,
    pub(super) name: String,
    pub(super) is_hidden: bool,
}

/// A path that another crate can import.
#[derive(Debug)]
pub(super) struct Export {
    pub(super) path: String,
    /// The path at which the item is defined. It may be private.
    pub(super) definition: String,
    pub(super) is_hidden: bool,
}

impl Sources {
    /// Reads the crate whose `lib.rs` is in `folder`.
    pub(super) fn add_crate(&mut self, name: &str, folder: &Path) -> Result<()> {
        self.add_items(name, folder, &parse(&folder.join("lib.rs"))?)
    }

    pub(super) fn exports(&self) -> Vec<Export> {
        let mut exports = Vec::new();
        for name in self.modules.keys().filter(|path| !path.contains("::")) {
            let root = Export {
                path: name.clone(),
                definition: name.clone(),
                is_hidden: false,
            };
            self.add_exports(&root, &mut exports);
            exports.push(root);
        }
        exports
    }

    /// Each member, with the path at which its owner is defined.
    pub(super) fn members(&self) -> impl Iterator<Item = (String, &Member)> {
        self.members
            .iter()
            .map(|member| (self.resolve(&member.module, &member.owner), member))
    }

    fn add_exports(&self, parent: &Export, exports: &mut Vec<Export>) {
        let Export {
            path,
            definition: module,
            ..
        } = parent;
        for declaration in self.declarations(module).filter(|declaration| declaration.is_public) {
            let (path, definition) = match &declaration.kind {
                DeclarationKind::Item { name } => (format!("{path}::{name}"), format!("{module}::{name}")),
                DeclarationKind::Import { name, source } => (format!("{path}::{name}"), self.resolve(module, source)),
                DeclarationKind::Glob { source } => (path.clone(), self.resolve(module, source)),
            };
            let export = Export {
                path,
                definition,
                is_hidden: parent.is_hidden || declaration.is_hidden,
            };
            self.add_exports(&export, exports);
            exports.push(export);
        }
    }

    fn declarations(&self, module: &str) -> impl Iterator<Item = &Declaration> {
        self.modules.get(module).into_iter().flatten()
    }

    /// Where the item is defined that `module` calls `path`.
    fn resolve(&self, module: &str, path: &[String]) -> String {
        path.iter()
            .fold(module.to_owned(), |scope, segment| match segment.as_str() {
                "self" => scope,
                "crate" => crate_of(module).to_owned(),
                "super" => scope.rsplit_once("::").map_or("", |(parent, _)| parent).to_owned(),
                crate_name if self.modules.contains_key(crate_name) => crate_name.to_owned(),
                name => match self.find_import(&scope, name) {
                    Some(source) => self.resolve(&scope, source),
                    None => format!("{scope}::{name}"),
                },
            })
    }

    fn find_import(&self, module: &str, wanted: &str) -> Option<&[String]> {
        self.declarations(module)
            .find_map(|declaration| match &declaration.kind {
                // Following `use parse::parse` would never end.
                DeclarationKind::Import { name, source } if name == wanted && source[0] != wanted => Some(&source[..]),
                _ => None,
            })
    }

    fn add_items(&mut self, module: &str, folder: &Path, items: &[Item]) -> Result<()> {
        for item in items {
            match item {
                Item::Mod(item) => self.add_module(module, folder, item)?,
                Item::Use(item) => {
                    for kind in imports(&[], &item.tree) {
                        self.declare(module, kind, &item.vis, &item.attrs);
                    }
                }
                Item::Const(item) => self.define(module, &item.ident, &item.vis, &item.attrs),
                Item::Static(item) => self.define(module, &item.ident, &item.vis, &item.attrs),
                Item::Type(item) => self.define(module, &item.ident, &item.vis, &item.attrs),
                Item::Fn(item) => self.define(module, &item.sig.ident, &item.vis, &item.attrs),
                Item::Struct(item) => {
                    self.define(module, &item.ident, &item.vis, &item.attrs);
                    for field in item.fields.iter().filter(|field| is_public(&field.vis)) {
                        if let Some(name) = &field.ident {
                            self.add_member(module, &[&item.ident], name, &field.attrs);
                        }
                    }
                }
                Item::Enum(item) => {
                    self.define(module, &item.ident, &item.vis, &item.attrs);
                    for variant in &item.variants {
                        self.add_member(module, &[&item.ident], &variant.ident, &variant.attrs);
                    }
                }
                Item::Trait(item) => {
                    self.define(module, &item.ident, &item.vis, &item.attrs);
                    for (name, attributes) in item.items.iter().filter_map(trait_member) {
                        self.add_member(module, &[&item.ident], name, attributes);
                    }
                }
                Item::Impl(item) if !is_for_tests(&item.attrs) => self.add_impl(module, item),
                Item::Macro(item) => {
                    let is_exported = item
                        .attrs
                        .iter()
                        .any(|attribute| attribute.path().is_ident("macro_export"));
                    if let Some(name) = item.ident.as_ref().filter(|_| is_exported) {
                        let public = Visibility::Public(syn::token::Pub::default());
                        self.define(crate_of(module), name, &public, &item.attrs);
                    } else if let Ok(input) = item.mac.parse_body::<syn::File>() {
                        self.add_items(module, folder, &input.items)?;
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn add_module(&mut self, parent: &str, parent_folder: &Path, item: &ItemMod) -> Result<()> {
        if is_for_tests(&item.attrs) {
            return Ok(());
        }
        self.define(parent, &item.ident, &item.vis, &item.attrs);

        let module = format!("{parent}::{}", item.ident);
        let folder = parent_folder.join(item.ident.to_string());
        let file = folder.with_extension("rs");
        match &item.content {
            Some((_, items)) => self.add_items(&module, &folder, items),
            None if file.is_file() => self.add_items(&module, &folder, &parse(&file)?),
            None => self.add_items(&module, &folder, &parse(&folder.join("mod.rs"))?),
        }
    }

    fn add_impl(&mut self, module: &str, item: &ItemImpl) {
        let Type::Path(owner) = &*item.self_ty else { return };
        let owner: Vec<&Ident> = owner.path.segments.iter().map(|segment| &segment.ident).collect();

        for member in &item.items {
            let (name, attributes) = match member {
                ImplItem::Fn(member) if is_public(&member.vis) => (&member.sig.ident, &member.attrs),
                ImplItem::Const(member) if is_public(&member.vis) => (&member.ident, &member.attrs),
                _ => continue,
            };
            self.add_member(module, &owner, name, &[&item.attrs[..], attributes].concat());
        }
    }

    fn define(&mut self, module: &str, name: &Ident, visibility: &Visibility, attributes: &[Attribute]) {
        let name = name.to_string();
        self.declare(module, DeclarationKind::Item { name }, visibility, attributes);
    }

    fn declare(&mut self, module: &str, kind: DeclarationKind, visibility: &Visibility, attributes: &[Attribute]) {
        if !is_for_tests(attributes) {
            self.modules.entry(module.to_owned()).or_default().push(Declaration {
                kind,
                is_public: is_public(visibility),
                is_hidden: has_attribute(attributes, "doc", "hidden"),
            });
        }
    }

    fn add_member(&mut self, module: &str, owner: &[&Ident], name: &Ident, attributes: &[Attribute]) {
        if !is_for_tests(attributes) {
            self.members.push(Member {
                module: module.to_owned(),
                owner: owner.iter().map(ToString::to_string).collect(),
                name: name.to_string(),
                is_hidden: has_attribute(attributes, "doc", "hidden"),
            });
        }
    }
}

pub(super) fn crate_of(path: &str) -> &str {
    path.split_once("::").map_or(path, |(name, _)| name)
}

fn parse(file: &Path) -> Result<Vec<Item>> {
    let text = fs::read_to_string(file).map_err(|error| Error(format!("cannot read {}: {error}", file.display())))?;
    let parsed = syn::parse_file(&text).map_err(|error| Error(format!("cannot parse {}: {error}", file.display())))?;
    Ok(parsed.items)
}

/// Flattens the part of a `use` that follows `prefix`.
fn imports(prefix: &[String], tree: &UseTree) -> Vec<DeclarationKind> {
    let path_to = |last: &Ident| [prefix, &[last.to_string()]].concat();
    let (name, source) = match tree {
        UseTree::Path(path) => return imports(&path_to(&path.ident), &path.tree),
        UseTree::Group(group) => return group.items.iter().flat_map(|tree| imports(prefix, tree)).collect(),
        UseTree::Glob(_) => {
            return vec![DeclarationKind::Glob {
                source: prefix.to_vec(),
            }];
        }
        UseTree::Name(item) if item.ident == "self" => (prefix.last().cloned().unwrap_or_default(), prefix.to_vec()),
        UseTree::Name(item) => (item.ident.to_string(), path_to(&item.ident)),
        UseTree::Rename(item) if item.rename == "_" => {
            let source = path_to(&item.ident);
            (format!("{{{} as _}}", source.join("::")), source)
        }
        UseTree::Rename(item) => (item.rename.to_string(), path_to(&item.ident)),
    };
    vec![DeclarationKind::Import { name, source }]
}

fn trait_member(item: &TraitItem) -> Option<(&Ident, &[Attribute])> {
    match item {
        TraitItem::Fn(item) => Some((&item.sig.ident, &item.attrs)),
        TraitItem::Const(item) => Some((&item.ident, &item.attrs)),
        TraitItem::Type(item) => Some((&item.ident, &item.attrs)),
        _ => None,
    }
}

fn is_public(visibility: &Visibility) -> bool {
    matches!(visibility, Visibility::Public(_))
}

fn is_for_tests(attributes: &[Attribute]) -> bool {
    has_attribute(attributes, "cfg", "test")
}

/// Whether `#[name(argument)]` is among the attributes.
fn has_attribute(attributes: &[Attribute], name: &str, argument: &str) -> bool {
    attributes.iter().any(|attribute| match &attribute.meta {
        Meta::List(list) => list.path.is_ident(name) && list.tokens.to_string() == argument,
        _ => false,
    })
}
