# yaml-language-server: $schema=../schema/run.schema.json
# The job of `heliotrope quickstart --community`: a small Llama that two homes train on one novel.
name: quickstart-community
data: ../data/austen/persuasion.txt
tokenizer: { vocabularySize: 1024 }
model: { architecture: llama, layers: 2, hiddenSize: 64, heads: 2 }
islands: 2
stop: { steps: 200 }
