# yaml-language-server: $schema=../schema/run.schema.json
# The run file of `npm run quickstart -- --sun`: the quickstart's model, trained in the simulated homes of homes.yaml.
name: quickstart-sun
data: ../data/austen/*.txt
tokenizer: { vocabularySize: 1024 }
model: { architecture: llama, layers: 5, hiddenSize: 128, heads: 4 }
sequenceLength: 128
batchSize: 8
islands: 5
outer: { innerSteps: 20 }
stop: { steps: 500 }
