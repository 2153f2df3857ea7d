"""`python -m heliotrope`: the `heliotrope-island` command, in a form that torchrun can start."""

from heliotrope.cli import main

if __name__ == "__main__":
    main()
