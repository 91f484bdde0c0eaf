-- Calls authmesh to verify each request, and passes the identity headers to the service. Requires HAProxy 2.6 or newer. See
-- haproxy.cfg.

local timeout_ms = 10000

-- The client's headers that can carry a token or a proof. If you set `server.token_header`, add it here in lower case.
local credentials = { "authorization", "cookie", "dpop", "sec-websocket-protocol" }
-- The last line lists headers from `server.claim_headers`. Add yours there.
local identity = {
    "x-auth-subject", "x-auth-issuer", "x-auth-client", "x-auth-scopes", "x-auth-session", "x-auth-email", "x-auth-expires",
    "x-auth-roles", "x-auth-tenant",
}
-- Statuses that are passed to the client. Any other failure means that the token could not be checked, and becomes 503.
local verdicts = { [400] = true, [401] = true, [403] = true, [503] = true }
local shown = { "content-type", "www-authenticate", "retry-after", "cache-control", "dpop-nonce" }

-- The URL for the node's last known address. HAProxy forgets an address that DNS does not confirm.
local url
local function update_url()
    local address = core.backends["authmesh"].servers["node"]:get_addr()
    if address and address:find(":%d+$") then
        url = "http://" .. address .. "/verify"
    end
end
core.register_init(update_url)

-- HAProxy indexes the values of a header from 0.
local function all(values)
    local list = {}
    local index = 0
    while values and values[index] do
        table.insert(list, values[index])
        index = index + 1
    end
    return list
end

core.register_action("authmesh", { "http-req" }, function(txn)
    local request = txn.http:req_get_headers()
    local tls = txn.f:ssl_fc()
    local question = {
        ["x-forwarded-proto"] = { (tls == true or tls == 1) and "https" or "http" },
        ["x-forwarded-method"] = { txn.sf:method() },
        ["x-forwarded-uri"] = { txn:get_var("txn.authmesh_uri") },
        ["x-forwarded-host"] = { all(request["host"])[1] or "" },
        -- Used only in the authmesh log.
        ["x-forwarded-for"] = { txn.sf:src() },
    }
    for _, name in ipairs(credentials) do
        local values = all(request[name])
        if #values > 0 then
            question[name] = values
        end
    end
    -- Forward method override headers, such as X-HTTP-Method-Override.
    for name, values in pairs(request) do
        if name:find("method", 1, true) and name ~= "x-original-method" and not question[name] then
            question[name] = all(values)
        end
    end

    update_url()
    local answer = url and core.httpclient():get({ url = url, headers = question, timeout = timeout_ms })
    local status = answer and answer.status or 0

    if status == 200 then
        for _, name in ipairs(identity) do
            local value = all(answer.headers[name])[1]
            if value and value ~= "" then
                txn.http:req_set_header(name, value)
            end
        end
        -- The nonce for the client's next DPoP proof (RFC 9449 section 8.2). haproxy.cfg adds it to the response.
        local nonce = all(answer.headers["dpop-nonce"])[1]
        if nonce then
            txn:set_var("txn.authmesh_nonce", nonce)
        end
        -- Set this last: haproxy.cfg rejects any request without it.
        txn:set_var("txn.authmesh_passed", true)
        return
    end

    local reply = txn:reply({ status = verdicts[status] and status or 503 })
    if verdicts[status] then
        for _, name in ipairs(shown) do
            local value = all(answer.headers[name])[1]
            if value then
                reply:add_header(name, value)
            end
        end
        reply:set_body(answer.body or "")
    else
        reply:add_header("retry-after", "1")
        reply:add_header("cache-control", "no-store")
    end
    txn:done(reply)
end)
