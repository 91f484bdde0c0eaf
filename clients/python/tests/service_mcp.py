"""An MCP server at /mcp that follows the recipe of the manual."""

from mcp.server.auth.middleware.auth_context import get_access_token
from mcp.server.auth.provider import AccessToken
from mcp.server.auth.settings import AuthSettings
from mcp.server.mcpserver import MCPServer
from service_common import mesh, status
from starlette.responses import JSONResponse

from authmesh import Refused
from authmesh.asgi import AuthmeshMiddleware

SITE, METADATA = "https://api.example.com", "/.well-known/oauth-protected-resource/mcp"


class Verifier:
    async def verify_token(self, token: str) -> "AccessToken | None":
        try:
            claims = await mesh.verify_async(token)
        except Refused:  # The middleware lets any token pass on a public path.
            return None
        client, scopes = claims.get("client_id", ""), claims.get("scope", "").split()
        return AccessToken(token=token, client_id=client, scopes=scopes, subject=claims.get("sub"), claims=claims)


auth = AuthSettings(
    issuer_url="https://login.example.com", resource_server_url=f"{SITE}/mcp", validate_token_resource=False
)
server = MCPServer("orders", token_verifier=Verifier(), auth=auth)
app = AuthmeshMiddleware(server.streamable_http_app(), mesh, public_paths=[METADATA], resource_metadata=SITE + METADATA)


@server.tool()
def orders() -> str:
    return f"orders of {get_access_token().subject}"


recipe = app


async def app(scope, receive, send):
    await (JSONResponse(status()) if scope.get("path") == "/status" else recipe)(scope, receive, send)
