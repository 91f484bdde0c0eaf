-- Changes one key as an attacker with write access to Redis could. Returns the number of changed keys.
-- The attack is 'replay', 'forge' or 'withhold'. A stream is a revocation log, with each entry in the field 'e'.
local key, attack = KEYS[1], ARGV[1]
local kind = redis.call('TYPE', key).ok

local function altered(bytes)
    return string.sub(bytes, 1, -2) .. string.char((string.byte(bytes, -1) + 1) % 256)
end

if kind == 'stream' then
    local last = redis.call('XREVRANGE', key, '+', '-', 'COUNT', 3)
    if #last == 0 then return 0 end
    if attack == 'replay' then
        redis.call('XADD', key, '*', 'e', last[#last][2][2])
    elseif attack == 'forge' then
        redis.call('XADD', key, '*', 'e', altered(last[1][2][2]))
    else
        redis.call('XDEL', key, last[1][1])
    end
    return 1
end
if kind == 'hash' then
    local fields = redis.call('HKEYS', key)
    if #fields < 2 then return 0 end
    local one, other = fields[1], fields[2]
    if attack == 'replay' then
        local value = redis.call('HGET', key, one)
        redis.call('HSET', key, one, redis.call('HGET', key, other), other, value)
    elseif attack == 'forge' then
        redis.call('HSET', key, one, altered(redis.call('HGET', key, one)))
    else
        redis.call('HDEL', key, one)
    end
    return 1
end
if kind == 'string' then
    redis.call('SET', key, altered(redis.call('GET', key)), 'KEEPTTL')
    return 1
end
return 0
