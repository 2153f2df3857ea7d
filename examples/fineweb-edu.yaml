# yaml-language-server: $schema=../schema/run.schema.json
# Pretrains a 150 M model on 3 B tokens of FineWeb-Edu and FineMath, streamed from the Hub.
# It needs islands with GPUs: heliotrope serve examples/fineweb-edu.yaml
name: fineweb-edu
model: { layers: 20, hiddenSize: 768, heads: 12, keyValueHeads: 4, intermediateSize: 2048, tieEmbeddings: true }
tokenizer: { vocabularySize: 32768 }
data:
  sources:
    - name: web
      paths: hf://datasets/HuggingFaceFW/fineweb-edu
      subset: sample-10BT
      field: text
      weight: 0.9
    - name: math
      paths: hf://datasets/HuggingFaceTB/finemath
      subset: finemath-4plus
      field: text
      weight: 0.1
  # Annealing: more mathematics while the learning rate decays.
  phases:
    - startFraction: 0.8
      weights: { web: 0.6, math: 0.4 }
sequenceLength: 2048
batchSize: 32
islands: 8
inner: { schedule: wsd, warmupSteps: 200, decayRatio: 0.2 }
# 46,000 steps of 65,536 tokens, however many islands take part.
stop: { totalSteps: 46000 }
evaluation: { tokens: 1048576 }
