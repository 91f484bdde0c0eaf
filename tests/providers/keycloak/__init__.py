"""Keycloak, set up as in docs/providers/keycloak.md."""
