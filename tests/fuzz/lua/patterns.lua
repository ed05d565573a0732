-- Calls each function that reads a pattern or a format, and returns all results and errors as one text.
local pattern, replacement, number, subject = ARGV[1], ARGV[2], tonumber(ARGV[3]), ARGV[4]
-- C leaves open what a larger number becomes as an int.
local position = number and math.abs(number) < 2 ^ 31 and number or nil
local lines = {}

local function record(...)
    local words = {}
    for index = 1, select("#", ...) do
        local value = select(index, ...)
        words[index] = type(value) .. " " .. tostring(value)
    end
    lines[#lines + 1] = table.concat(words, ", ")
    return ...
end

record(pcall(string.find, subject, pattern, position))
record(pcall(string.find, subject, pattern, position, true))
record(pcall(string.match, subject, pattern, position))
record(pcall(string.gsub, subject, pattern, replacement, position))
record(pcall(string.gsub, subject, pattern, { [replacement] = subject, [1] = {} }))
record(pcall(string.gsub, subject, pattern, string.upper))
local next_match = string.gmatch(subject, pattern)
for _ = 1, 8 do
    local is_valid, first = record(pcall(next_match))
    if not is_valid or first == nil then
        break
    end
end
record(pcall(string.format, pattern, number, subject, replacement))
record(pcall(string.format, replacement, subject, number))
return table.concat(lines, "\n")
