# A model that only its training script knows: `letters.py` beside this file. See docs/guides/pytorch.md.
model: { architecture: external }
islands: 2
outer: { innerSteps: 50 }
stop: { steps: 2000 }
