"""The parts of the protocol that describe tensors. The island, in Node, speaks the protocol itself."""
