# yaml-language-server: $schema=../schema/run.schema.json
# Single-island baseline for the quickstart: the same number of steps, all of the data, no outer optimizer.
name: quickstart-alone
data: ../data/austen/*.txt
tokenizer: { vocabularySize: 1024 }
model: { architecture: llama, layers: 5, hiddenSize: 128, heads: 4 }
sequenceLength: 128
batchSize: 8
islands: 1
inner: { learningRate: 0.03, adamLearningRate: 0.025, weightDecay: { matrix: 0.05 } }
outer: { strategy: fedavg, innerSteps: 40 }
stop: { steps: 400 }
evaluation: { everyMerges: 1, tokens: 16384 }
