"""The parts of test_differential.py, which compares vectord with Qdrant's engine."""
