"""Skill or memory: how much of a model's edge comes from having seen the period in training."""
