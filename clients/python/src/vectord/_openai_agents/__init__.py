"""The parts of `vectord.openai_agents`."""
