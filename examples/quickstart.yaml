# yaml-language-server: $schema=../schema/run.schema.json
# What `npm run quickstart` trains. How the islands learn together is left to the default rule:
# docs/design/decisions.md; why this model: docs/design/decisions.md
name: quickstart
data: ../data/austen/*.txt
tokenizer: { vocabularySize: 1024 }
model: { architecture: llama, layers: 5, width: 128, heads: 4 }
context: 128
batch: 8
islands: 4
stop: { steps: 400 }
evaluation: { everyMerges: 8, tokens: 32768 }
checkpoints: { everyMerges: 20 }
