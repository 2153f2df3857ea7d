# yaml-language-server: $schema=../schema/run.schema.json
# Data-parallel baseline for the quickstart: one island with four times the batch size, equivalent to an all-reduce.
name: quickstart-synchronous
data: ../data/austen/*.txt
tokenizer: { vocabularySize: 1024 }
model: { architecture: llama, layers: 5, width: 128, heads: 4 }
context: 128
batch: 32
islands: 1
inner: { rate: 0.03, adamRate: 0.025, weightDecay: { matrix: 0.05 } }
outer: { strategy: fedavg, innerSteps: 40 }
stop: { steps: 400 }
evaluation: { everyMerges: 1, tokens: 32768 }
