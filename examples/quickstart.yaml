# yaml-language-server: $schema=../schema/run.schema.json
# The run file of `npm run quickstart`: a small Llama trained on six novels across four islands.
# The optimizers and the merge schedule use the defaults, which docs/design/decisions.md explains.
name: quickstart
data: ../data/austen/*.txt
tokenizer: { vocabularySize: 1024 }
model: { architecture: llama, layers: 5, hiddenSize: 128, heads: 4 }
sequenceLength: 128
batchSize: 8
islands: 4
stop: { steps: 400 }
evaluation: { everyMerges: 8, tokens: 16384 }
checkpoints: { everyMerges: 20 }
