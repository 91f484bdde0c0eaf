//! The kinds of problems that the server adds to those of the SDK. `AuthMesh::set_problem` raises and clears them.

authmesh_core::problem_kinds! {
    #[cfg(test)]
    pub(crate) const SERVER_PROBLEM_KINDS;

    FILE_UNUSABLE {
        name: "file_unusable",
        severity: Degraded,
        log: (ERROR, "authmesh::audit", file),
        summary: "a configured file cannot be used",
        remedy: "Fix the file. The node reloads it within seconds.",
        recovery: "the file can be used again",
    }
    DATABASE_FAILING {
        name: "database_failing",
        severity: Degraded,
        log: (WARN, "authmesh::database"),
        summary: "this node cannot use the database of its token records",
        remedy: "Check the database, the node's connection to it, and the permissions of the node's user.",
        recovery: "this node can use the database of its token records again",
    }
}
