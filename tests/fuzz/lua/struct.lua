-- What struct unpacks survives packing and unpacking, and unpack, pack and size agree on its length.
local format, data = ARGV[1], ARGV[2]

-- These calls may fail, but only with an error of Lua.
local number = #data >= 8 and struct.unpack("d", data) or #data
pcall(struct.unpack, format, data, number)
pcall(struct.pack, format, number, data, -number, data)
local has_size, size = pcall(struct.size, format)

local values = { pcall(struct.unpack, format, data) }
if not table.remove(values, 1) then
    assert(type(values[1]) == "string", "the error is no text")
    return
end
local length = table.remove(values) - 1
assert(length <= #data, "unpack reads behind the data")
assert(not has_size or size == length, "size and unpack disagree")
-- The option c0 takes its length off the results, so these no longer fit the format.
if format:find("c0", 1, true) then
    return
end
local packed = struct.pack(format, unpack(values))
assert(#packed == length, "pack and unpack disagree")
local copies = { struct.unpack(format, packed) }
for index, value in ipairs(values) do
    -- NaN equals nothing, and a large integer may have been rounded out of the range of its type.
    local is_exact = type(value) == "string" or math.abs(value) < 2 ^ 53
    assert(copies[index] == value or not is_exact, "a value has changed")
end
