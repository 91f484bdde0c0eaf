"""The service for the behavior tests, with FastAPI and the dependency."""

from typing import Annotated, Optional

from fastapi import Depends, FastAPI, Request
from fastapi.responses import JSONResponse, StreamingResponse
from service_common import ROUTES, describe, lifespan, lines, mesh, show, status, subject, ticks, with_pid

from authmesh import Claims, SignOutError
from authmesh.asgi import AuthmeshMiddleware
from authmesh.fastapi import require_token

app = FastAPI(lifespan=lifespan)
app.add_middleware(with_pid)
app.get("/status")(status)

for path, options in ROUTES.items():

    @app.get(path)
    async def show_claims(claims: Annotated[Claims, Depends(require_token(mesh, **options))]):
        return claims


@app.get("/optional")
async def optional(claims: Annotated[Optional[Claims], Depends(require_token(mesh, optional=True))]):
    return subject(claims)


events = FastAPI()
events.get("/events")(lambda: StreamingResponse(ticks(), media_type="text/event-stream"))
events.add_middleware(AuthmeshMiddleware, mesh=mesh)
app.router.add_route("/events", events)


@app.get("/stream", dependencies=[Depends(require_token(mesh))])
async def stream(request: Request):
    return StreamingResponse(lines(request.headers["authorization"]), media_type="text/plain")


@app.post("/sign-out")
async def sign_out(request: Request):
    try:
        return show(await mesh.sign_out_async(**await request.json()))
    except (SignOutError, TypeError) as error:
        return JSONResponse({"error": str(error)}, 502)


@app.post("/sign-out/{kind}")
async def sign_out_by_claims(kind: str, request: Request):
    try:
        receipt = await getattr(mesh, f"sign_out_{kind}_async")(await request.json(), why="a test")
    except SignOutError as error:
        return JSONResponse(describe(error), 502)
    return {"succeeded": receipt.succeeded}
