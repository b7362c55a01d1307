-- KEYS: the buckets, which are charged together or not at all. ARGV, for each: microseconds for a token to come back, burst, cost.
-- Returns whether it is allowed, the fewest tokens that are left, and microseconds until the same would be allowed.
local time = redis.call('TIME')
local now, afters, left = time[1] * 1000000 + time[2], {}, math.huge
for i, key in ipairs(KEYS) do
	local every, burst, cost = tonumber(ARGV[3 * i - 2]), tonumber(ARGV[3 * i - 1]), tonumber(ARGV[3 * i])
	local full = math.max(tonumber(redis.call('GET', key) or 0), now) -- when the bucket will be full
	afters[i] = full + every * cost
	local room = now + every * burst - afters[i]
	if room < 0 then
		return {0, math.floor((now + every * burst - full) / every), -room}
	end
	left = math.min(left, math.floor(room / every))
end
for i, key in ipairs(KEYS) do
	redis.call('SET', key, string.format('%.0f', afters[i]), 'PX', math.ceil((afters[i] - now) / 1000))
end
return {1, left, 0}
