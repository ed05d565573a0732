-- Values are the same whether cmsgpack unpacks them at once or one by one, and they survive packing and unpacking.
local data = ARGV[1]
local NESTING_MAX = 16

-- Whether pack writes all of the value, and each of its keys can be looked up in a copy.
local function is_comparable(value, levels)
    if type(value) ~= "table" then
        return true
    elseif levels == 0 then
        return false
    end
    for key, element in pairs(value) do
        if type(key) == "table" or not is_comparable(element, levels - 1) then
            return false
        end
    end
    return true
end

local function assert_same(value, copy)
    if type(value) ~= "table" then
        return assert(value == copy or (value ~= value and copy ~= copy), "a value has changed")
    end
    assert(type(copy) == "table", "a table is lost")
    for key, element in pairs(value) do
        assert_same(element, copy[key])
    end
    for key in pairs(copy) do
        assert(value[key] ~= nil, "a key is new")
    end
end

local function collect(is_valid, ...)
    return is_valid, select("#", ...), { ... }
end

pcall(cmsgpack.unpack_limit, data, (data:byte(-1) or 0) - 8, (data:byte(-2) or 0) - 8)
local is_valid, count, values = collect(pcall(cmsgpack.unpack, data))
if not is_valid then
    assert(type(values[1]) == "string", "the error is no text")
    return
end
local offset = 0
for index = 1, count do
    local single
    offset, single = cmsgpack.unpack_one(data, offset)
    assert((offset == -1) == (index == count), "unpack_one finds another number of values")
    local packed = cmsgpack.pack(values[index])
    if is_comparable(values[index], NESTING_MAX) then
        assert_same(values[index], single)
        assert_same(values[index], cmsgpack.unpack(packed))
    end
end
