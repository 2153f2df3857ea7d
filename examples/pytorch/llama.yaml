# The run of titan.py, fsdp.py and zero.py, which train the same model. See docs/guides/clusters.md.
model: { architecture: external }
islands: 2
# The smallest slices, so that this small model has two. Omit the key for a real model.
outer: { innerSteps: 10, sliceElements: 262144 }
stop: { steps: 100 }
