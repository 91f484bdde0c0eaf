"""Runs oauth2-proxy, nginx and a service as in docs/proxies/others.md."""

import secrets

from harness import programs
from harness.manual import DOCS, read_block, substitute
from harness.nodes import Node
from harness.processes import Sandbox, is_listening, pick_port
from harness.web import Certificates
from keycloak.realm import Realm
from keycloak.server import SECRET

PAGE = "proxies/others.md"

# The service responds with the user's ID. The API is protected as in the Keycloak guide, in the same nginx.
NGINX_CONFIG = """
daemon off;
master_process off;
pid nginx.pid;
events {{}}
http {{
    access_log off;
    client_body_temp_path temp;
    proxy_temp_path temp;
    fastcgi_temp_path temp;
    uwsgi_temp_path temp;
    scgi_temp_path temp;
    ssl_certificate {certificates.certificate};
    ssl_certificate_key {certificates.key};
    upstream authmesh {{ server {authmesh}; keepalive 32; }}
    {servers}
    server {{
        listen {service};
        large_client_header_buffers 4 16k;
        return 200 $http_x_auth_subject;
    }}
    server {{
        listen {api};
        include authmesh-server.conf;
        location / {{ include authmesh-location.conf; proxy_pass http://{service}; }}
    }}
}}
"""


class Site:
    """`cookie_refresh` replaces the page's value."""

    def __init__(
        self, sandbox: Sandbox, certificates: Certificates, realm: Realm, node: Node, cookie_refresh: str | None = None
    ) -> None:
        public_port, proxy_port = pick_port(), pick_port()
        inner, service, api = (f"127.0.0.1:{pick_port()}" for _ in range(3))
        self.url, self.api_url = f"https://127.0.0.1:{public_port}", f"http://{api}"
        client = {"publicClient": False, "secret": SECRET, "redirectUris": [f"{self.url}/oauth2/callback"]}
        realm.update_web_client(client)

        addresses = {"127.0.0.1:4180": f"127.0.0.1:{proxy_port}", "127.0.0.1:8080": inner}
        examples = addresses | {
            "https://sso.example.com/realms/acme": realm.issuer,
            "https://app.example.com": self.url,
        }
        if cookie_refresh:
            examples['"4m"'] = f'"{cookie_refresh}"'
        sandbox.write("oauth2-proxy.cfg", substitute(read_block(PAGE, "ini", "upstreams"), examples))
        sandbox.start(
            "oauth2-proxy",
            [programs.install_from_conda("oauth2-proxy"), "--config=oauth2-proxy.cfg"],
            OAUTH2_PROXY_CLIENT_SECRET=SECRET,
            OAUTH2_PROXY_COOKIE_SECRET=secrets.token_hex(16),
            OAUTH2_PROXY_PROVIDER_CA_FILES=str(realm.keycloak.authority),
        ).wait_until(lambda: is_listening(proxy_port))

        examples = addresses | {"listen 443": f"listen 127.0.0.1:{public_port}", "127.0.0.1:3000": service}
        servers = substitute(read_block(PAGE, "nginx", "server"), examples)
        for name in ("authmesh-server.conf", "authmesh-location.conf"):
            sandbox.write(name, (DOCS / "snippets" / name).read_text())
        config = NGINX_CONFIG.format(
            certificates=certificates, authmesh=node.address, servers=servers, service=service, api=api
        )
        sandbox.write("nginx.conf", config)
        command = [programs.find("nginx"), "-p", str(sandbox.folder), "-c", "nginx.conf", "-e", "stderr"]
        sandbox.start("nginx", command).wait_until(lambda: is_listening(public_port))
