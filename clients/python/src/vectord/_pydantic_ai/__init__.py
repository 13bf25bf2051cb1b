"""The parts of `vectord.pydantic_ai`."""
