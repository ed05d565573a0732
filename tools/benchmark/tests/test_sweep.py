"""The shapes of the sweep are what their titles say."""

import unittest

from benchmark.memory.sweep_shapes import KEY, SHAPES, Data, key


class SweepTest(unittest.TestCase):
    def test_each_shape_has_its_own_title(self) -> None:
        self.assertEqual(len({str(shape) for shape in SHAPES}), len(SHAPES))

    def test_the_elements_of_a_key_differ_and_the_longest_has_the_named_length(self) -> None:
        for shape in (shape for shape in SHAPES if shape.size < 1000 and not shape.has_expiry):
            for value in Data(shape, 1).values:
                self.assertEqual(len(set(value)), shape.size, shape)
                self.assertIn(max(map(len, value)), range(shape.lengths[0], shape.lengths[1] + 1), shape)

    def test_each_key_gets_all_its_elements(self) -> None:
        data = Data(next(shape for shape in SHAPES if str(shape) == "set: 129 of 12 to 32 bytes"), 20_000)
        sent = b"".join(data.requests())
        self.assertNotIn(KEY, sent)
        self.assertEqual([sent.count(key(number)) for number in range(data.keys_count + 1)], [2] * 7 + [0])
        self.assertTrue(all(b"\r\n%s\r\n" % text in sent for value in data.values[:7] for text in value))
