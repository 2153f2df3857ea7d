# yaml-language-server: $schema=../schema/run.schema.json
# Data-parallel baseline for the quickstart: one island with four times the batch size, equivalent to an all-reduce.
name: quickstart-synchronous
data: ../data/austen/*.txt
tokenizer: { vocabularySize: 1024 }
model: { architecture: llama, layers: 5, hiddenSize: 128, heads: 4 }
sequenceLength: 128
batchSize: 32
islands: 1
inner: { learningRate: 0.03, adamLearningRate: 0.025, weightDecay: { matrix: 0.05 } }
outer: { strategy: fedavg, innerSteps: 40 }
stop: { steps: 400 }
evaluation: { everyMerges: 1, tokens: 16384 }
