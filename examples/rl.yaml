# yaml-language-server: $schema=../schema/run.schema.json
# Reinforcement learning: SmolLM2 learns to complete `max(59, 63) =` from a reward alone. See docs/guides/rl.md.
# The prompts are generated pairs of two-digit numbers.
name: larger-number
model: { base: HuggingFaceTB/SmolLM2-135M-Instruct, lora: { rank: 8, alpha: 16 } }
data: rl-prompts.csv
rl: { reward: numeric, chat: false, maxTokens: 4, validationPrompts: 64 }
sequenceLength: 20
islands: 2
inner: { learningRate: 0.0005, betas: [0.9, 0.95], schedule: cosine, warmupSteps: 2, minLrRatio: 0.1 }
stop: { steps: 40 }
sample: { prompt: 'max(38, 71) =', temperature: 0 }
