# yaml-language-server: $schema=../schema/run.schema.json
# Fine-tunes the quickstart's model on Moby-Dick with LoRA. Run the quickstart first.
name: melville
model: { architecture: llama, base: ../runs/quickstart, lora: { rank: 8, alpha: 16 } }
data: ../data/moby-dick/moby-dick.txt
islands: 2
inner: { optimizer: adamw }
stop: { steps: 200 }
sample: { prompt: 'Call me Ishmael.' }
