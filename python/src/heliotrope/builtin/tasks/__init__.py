"""Pretrained models with a task head. `task.py` lists the tasks, and `task_model.py` trains any of them."""
