/** Holds a run's prompts, tokenizer and chat template for `threaded-task.ts`. */

import { tokenizerOf } from '../../data/loading/preparation.ts';
import { answerCalls, notify } from '../../util/remote-calls.ts';
import { callerPort } from '../../util/threads.ts';
import type { TaskPrompt } from '../server/rl-task.ts';
import { type OpenRlTask, openRlTask } from './task.ts';
import type { PromptText, TaskCalls } from './threaded-task.ts';

const port = callerPort();
let task: OpenRlTask | undefined;

const textOf = ({ text, tokens }: TaskPrompt): PromptText => ({ text, tokens });

const calls: TaskCalls = {
  async open(job, dataFolder, preparation) {
    const run = { job, dataFolder, preparation, tokenizer: tokenizerOf(preparation) };
    task = (await openRlTask(run, (sentence) => notify(port, sentence)))!;
    const { settings, vocabularySize, stopTokens, heldOut } = task;
    return { settings, vocabularySize, stopTokens, heldOut: heldOut.map(textOf) };
  },
  trainingPrompts: (position, count) =>
    Array.from({ length: count }, (_, i) => task!.trainingPrompt(position + i)).map((each) => each && textOf(each)),
  scoreTraining: (position, completions) => task!.trainingPrompt(position)!.score(completions),
  scoreHeldOut: async (index, completions) => ({
    rewards: await task!.heldOut[index]!.score(completions),
    texts: completions.map((tokens) => task!.decode(tokens)),
  }),
  close: async () => task?.close(),
};

answerCalls(port, calls, () => [], ['scoreTraining', 'scoreHeldOut', 'close']);
