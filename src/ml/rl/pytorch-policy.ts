import type { PyTorchTrainer } from '../pytorch/pytorch-trainer.ts';
import type { ParameterArrays } from '../tensor/parameters.ts';
import type { LossSettings, PolicyEngine, Scores, Sequence, WeightedSequence } from './policy-engine.ts';

/** GRPO's passes in the PyTorch engine; `python/src/heliotrope/engine/policy.py` documents the payloads. */
export class PyTorchPolicy implements PolicyEngine {
  readonly trainer: PyTorchTrainer;

  constructor(trainer: PyTorchTrainer) {
    this.trainer = trainer;
  }

  async score(sequences: readonly Sequence[], temperature: number, parameters?: ParameterArrays): Promise<Scores[]> {
    const header = { op: 'score', lengths: lengthsOf(sequences), temperature };
    const { payload } = await this.trainer.request(header, payloadOf(sequences, []), parameters);
    return scoresOf(sequences, new Float32Array(payload.buffer));
  }

  async backward(
    sequences: readonly WeightedSequence[],
    { temperature, clip, klWeight, tokenWeight = 0 }: LossSettings,
  ) {
    const header = { op: 'policy_gradient', lengths: lengthsOf(sequences), temperature, clip, klWeight, tokenWeight };
    const terms = sequences.flatMap(({ advantages, old, reference }) =>
      advantages.flatMap((advantage, i) => [advantage, old[i]!, reference[i]!]),
    );
    const values = new Float32Array((await this.trainer.request(header, payloadOf(sequences, terms))).payload.buffer);
    return { scores: scoresOf(sequences, values), gradNorm: values.at(-1)! };
  }

  update(step: Parameters<PolicyEngine['update']>[0]): ReturnType<PolicyEngine['update']> {
    return this.trainer.update(step);
  }
}

const lengthsOf = (sequences: readonly Sequence[]) =>
  sequences.map(({ prompt, tokens }) => [prompt.length, tokens.length]);

/** Token ids are below 2²⁴ (`MAX_MODEL_VOCABULARY`), so float32 holds them exactly. */
const payloadOf = (sequences: readonly Sequence[], terms: readonly number[]): Uint8Array<ArrayBuffer> =>
  new Uint8Array(
    Float32Array.from([...sequences.flatMap(({ prompt, tokens }) => [...prompt, ...tokens]), ...terms]).buffer,
  );

function scoresOf(sequences: readonly Sequence[], pairs: Float32Array): Scores[] {
  let end = 0;
  return sequences.map(({ tokens }) => {
    const begin = end;
    end += tokens.length;
    const column = (index: number): number[] => tokens.map((_, i) => pairs[2 * (begin + i) + index]!);
    return { logProbs: column(0), highest: column(1) };
  });
}
