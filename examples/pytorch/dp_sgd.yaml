# Each site protects its examples with Opacus in `dp_sgd.py`, and masks its updates.
model: { architecture: external, unit: examples, tokensPerStep: 100 }
islands: 3
outer: { strategy: fedavg, innerSteps: 20, secureAggregation: {} }
stop: { steps: 200 }
