# The model is defined by the training script, `letters.py`. See docs/guides/pytorch.md.
model: { architecture: external }
islands: 2
outer: { innerSteps: 50 }
stop: { steps: 2000 }
