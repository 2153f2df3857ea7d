import { describe, expect, it } from 'vitest';
import { runFileSchemaOf } from '../../../src/exchange/protocol/run-file/run-file.ts';
import { runKindOf, trainsBuiltinModel } from '../../../src/exchange/protocol/run-file/run-kind.ts';

const fileOf = (keys: object) => runFileSchemaOf().parse(keys);
const RL = { reward: 'exact', learners: 2 };

describe('the kind of a run', () => {
  it('is built-in for a run file that only names data', () => {
    const file = fileOf({ data: 'text.txt' });
    expect(runKindOf(file)).toEqual({ name: 'built-in' });
    expect(trainsBuiltinModel(file)).toBe(true);
  });

  it('is rl with an rl section, and carries that section', () => {
    const file = fileOf({ data: 'prompts.jsonl', rl: RL });
    expect(runKindOf(file)).toMatchObject({ name: 'rl', rl: { learners: 2 } });
    expect(trainsBuiltinModel(file)).toBe(true);
  });

  it('is external for a PyTorch model, which counts tokens unless it names a unit', () => {
    const file = fileOf({ model: { architecture: 'external' } });
    expect(runKindOf(file)).toEqual({ name: 'external', unit: 'tokens', tokensPerStep: undefined });
    expect(trainsBuiltinModel(file)).toBe(false);
    const model = { architecture: 'external', unit: 'examples', tokensPerStep: 64 };
    expect(runKindOf(fileOf({ model }))).toEqual({ name: 'external', unit: 'examples', tokensPerStep: 64 });
  });

  it('is never rl without a built-in model', () => {
    expect(runKindOf(fileOf({ model: { architecture: 'external' }, rl: RL })).name).toBe('external');
  });

  it('is analytics for a query, although its model key has the default of a built-in run', () => {
    const file = fileOf({ question: { columns: { age: { range: [0, 120] } } } });
    expect(runKindOf(file)).toEqual({ name: 'analytics', question: file.question, job: file });
    expect(trainsBuiltinModel(file)).toBe(false);
  });
});
