import { NodeTrainerPlatform } from '../../../../island/node/trainer/platform.ts';
import { answerCalls } from '../../../../util/remote-calls.ts';
import { callerPort } from '../../../../util/threads.ts';
import { GradientEngine } from './gradient-engine.ts';
import { isEncodingOf } from './judge-update.ts';

/** Entry point of the thread that recomputes gradients and encodings. */
const engine = new GradientEngine(new NodeTrainerPlatform());

const calls = {
  recompute: (...given: Parameters<GradientEngine['recompute']>) => engine.recompute(...given),
  isEncodingOf,
};
answerCalls(callerPort(), calls, () => []);
