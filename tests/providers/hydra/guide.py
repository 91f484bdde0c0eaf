"""The manual's configuration for Hydra."""

from harness.manual import Config, read_config, with_issuer
from harness.processes import pick_port
from hydra.server import Hydra


def read_guide(hydra: Hydra, token_format: str) -> tuple[Config, str]:
    """Registers a client that sends its logout tokens to the configured address. Returns the client's ID too."""
    logout_port = pick_port()
    client_id = hydra.add_client(token_format, logout_port)
    replacements = {
        "https://login.example.com": hydra.issuer,
        "https://hydra.internal:4445": hydra.admin_url,
        "10.0.0.5:8600": f"127.0.0.1:{logout_port}",
        '"web"': f'"{client_id}"',
    }
    if token_format == "jwt":
        replacements['validate = "introspection"'] = ""
    config = read_config("providers/overview.md", "hydra.internal", replacements)
    return with_issuer(config, http={"ca_file": str(hydra.authority)}), client_id
