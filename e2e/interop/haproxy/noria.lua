-- Checks a request with Noria: http-request lua.noria ROUTE

local url = "http://127.0.0.1:8089/v1/auth/" -- the section "listen noria" of haproxy.cfg

-- Whether requests pass unchecked while Noria returns 503 or no node accepts a connection.
local fail_open = false

-- The policy's identity_headers. The application gets Noria's values, never the client's.
local identity_headers = { "x-caller-id", "x-caller-tier", "x-caller-org" }

-- Headers of the client that the subrequest leaves out. HAProxy sets some of them itself, so that a client cannot forge them.
local kept_back = {
    ["host"] = true, ["connection"] = true, ["content-length"] = true, ["transfer-encoding"] = true, ["expect"] = true,
    ["upgrade"] = true, ["te"] = true, ["trailer"] = true, ["keep-alive"] = true,
    ["x-forwarded-for"] = true, ["x-forwarded-method"] = true, ["x-forwarded-uri"] = true, ["x-forwarded-host"] = true,
    ["x-original-uri"] = true, ["x-original-method"] = true, ["x-real-ip"] = true,
}

-- Headers of Noria's response that are not passed on to the client.
local own = { ["connection"] = true, ["content-length"] = true, ["transfer-encoding"] = true, ["keep-alive"] = true, ["date"] = true }

-- The most header lines of the client in a subrequest, which adds 7. Above tune.http.maxhdr (101), HAProxy 2.6 crashes.
local max_lines = 93

local function first(headers, name)
    local lines = headers and headers[name]
    return lines and lines[0]
end

local function ask(txn, route)
    local headers, count = {}, 0
    for name, lines in pairs(txn.http:req_get_headers()) do
        if not kept_back[name] then
            count = count + #lines + 1
            local all = {}
            for i = 0, #lines do -- pairs would put the first line last
                all[i + 1] = lines[i]
            end
            headers[name] = all
        end
    end
    if count > max_lines then
        return { status = 431 }
    end
    headers["host"] = { "noria" }
    headers["x-forwarded-method"] = { txn.sf:method() }
    headers["x-forwarded-uri"] = { txn.sf:url() }
    headers["x-forwarded-host"] = { txn.sf:req_fhdr("host") }
    headers["x-forwarded-for"] = { txn.sf:src() }
    return core.httpclient():get({ url = url .. route, headers = headers })
end

core.register_action("noria", { "http-req" }, function(txn, route)
    local answer = ask(txn, route)
    local status = answer and answer.status or 0
    if status == 200 or (status == 503 and fail_open) then
        for _, name in ipairs(identity_headers) do
            local value = first(answer.headers, name)
            txn.http:req_del_header(name)
            if value and value ~= "" then
                txn.http:req_add_header(name, value)
            end
        end
        txn:set_var("txn.noria_allowed", true)
        for var, name in pairs({ policy = "ratelimit-policy", state = "ratelimit", limit = "x-ratelimit-limit", remaining = "x-ratelimit-remaining" }) do
            local value = first(answer.headers, name)
            if value then
                txn:set_var("txn.noria_" .. var, value)
            end
        end
        return
    end
    if status < 400 then
        -- The subrequest failed. A client can cause that, so never let the request through here.
        txn:done(txn:reply({ status = 503, headers = { ["retry-after"] = { "1" } } }))
        return
    end
    local headers = {}
    for name, lines in pairs(answer.headers or {}) do
        if not own[name] then
            headers[name] = { lines[0] }
        end
    end
    txn:done(txn:reply({ status = status, headers = headers, body = answer.body }))
end, 1)
