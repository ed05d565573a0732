-- A document that cjson decodes survives encoding and decoding, and its numbers are read and written as C does it.
local settings, text = ARGV[1]:byte(), ARGV[2]
local precision = 14 - settings % 16 % 14
local takes_invalid_numbers = bit.band(settings, 16) ~= 0
cjson.encode_number_precision(precision)
cjson.encode_invalid_numbers(true)
cjson.decode_invalid_numbers(takes_invalid_numbers)
cjson.decode_array_with_array_mt(bit.band(settings, 32) ~= 0)

local function is_same(one, other)
    return one == other or (one ~= one and other ~= other)
end

local function assert_survives(value, copy)
    if type(value) == "table" then
        assert(type(copy) == "table", "a table is lost")
        for key, element in pairs(value) do
            assert_survives(element, copy[key])
        end
        for key in pairs(copy) do
            assert(value[key] ~= nil, "a key is new")
        end
    elseif type(value) == "number" and value == value then
        local written = ("%." .. precision .. "g"):format(value)
        assert(cjson.encode(value) == written, "printf writes " .. written)
        assert(copy == tonumber(written), "strtod reads another number from " .. written)
    else
        assert(is_same(value, copy), "a value has changed")
    end
end

local is_valid, value = pcall(cjson.decode, text)
if not is_valid then
    assert(type(value) == "string", "the error is no text")
    return
end
if type(value) == "number" and tonumber(text) then
    assert(is_same(value, tonumber(text)), "strtod reads another number")
end
-- A number that is too large has become "inf".
cjson.decode_invalid_numbers(true)
assert_survives(value, cjson.decode(cjson.encode(value)))
