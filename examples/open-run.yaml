# yaml-language-server: $schema=../schema/run.schema.json
# A small pretraining run with a public page: heliotrope serve examples/open-run.yaml --linger 1h
# Open the invitation link in a browser, or pass it to `heliotrope join`. Add `--host 0.0.0.0` to admit other
# machines, which share the remaining steps. fineweb-edu.yaml is a run of realistic size.
name: open-run
data: ../data/austen/persuasion.txt
model: { layers: 2, hiddenSize: 64, heads: 4 }
islands: 1
stop: { totalSteps: 400 }
publish:
  page: { goal: A tiny language model of Jane Austen's Persuasion., join: Ask the host for an invitation. }
