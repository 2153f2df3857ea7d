import { describe } from 'vitest';
import { itMatchesTrl } from '../ml/rl/learner-contract.ts';
import { IS_SOAK } from '../soak.ts';
import { forkedPython, PYTHON } from './python.ts';

const ON_CPU = { kind: 'pytorch', python: forkedPython(), device: 'cpu' } as const;

describe.skipIf(PYTHON === undefined)('a learner on the PyTorch engine', () => {
  itMatchesTrl(ON_CPU, IS_SOAK ? undefined : ['stale']);
  describe.runIf(IS_SOAK)('with two ranks [soak]', () => itMatchesTrl({ ...ON_CPU, gpus: 2 }, ['stale']));
});
