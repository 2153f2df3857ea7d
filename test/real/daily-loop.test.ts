/** A user's day in a real terminal: train with flags, interrupt, resume, compare, chat, and query with `openai`. */
import { execFile } from 'node:child_process';
import { cpSync, existsSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { promisify } from 'node:util';
import { expect, it, onTestFinished } from 'vitest';
import type { Summary } from '../../src/coordinator/report/summary.ts';
import { ROOT, run, scratch, start } from '../e2e/command.ts';
import { CTRL_C, CTRL_D, inTerminal } from '../e2e/terminal.ts';
import { CONVERSATIONS, writeTinyBase } from '../host/new-run/fixtures.ts';
import { PYTHON } from '../pytorch/python.ts';
import { SLOW_STEPS } from '../slow-steps.ts';

const CLIENT = `
import sys
from openai import OpenAI
client = OpenAI()
[model] = client.models.list()
messages = [{"role": "user", "content": sys.argv[1]}]
sampling = dict(temperature=float(sys.argv[2]), seed=3, max_tokens=8)
for chunk in client.chat.completions.create(model=model.id, messages=messages, stream=True, **sampling):
    print(chunk.choices[0].delta.content or "", end="")
`;

function emptyFolder(): string {
  const cwd = scratch();
  onTestFinished(() => rmSync(cwd, { recursive: true, force: true }));
  return cwd;
}

function tinyFolder(): string {
  const cwd = emptyFolder();
  writeTinyBase(path.join(cwd, 'tiny'));
  writeFileSync(path.join(cwd, 'chats.jsonl'), CONVERSATIONS);
  return cwd;
}

const summaryOf = (cwd: string, name: string): Summary =>
  JSON.parse(readFileSync(path.join(cwd, 'runs', name, 'summary.json'), 'utf8'));

/** Presses Ctrl-C once `step` is shown, repeats the command, and accepts the offer. @returns the interrupted summary */
async function interruptAndResume(command: readonly string[], cwd: string, step: number): Promise<Summary> {
  const first = inTerminal(command, cwd, SLOW_STEPS);
  let shown = 0;
  while (shown < step) shown = Number((await first.shows(/step (\d+) of \d+ \(/))[1]);
  first.type(CTRL_C);
  await first.shows(/To resume: heliotrope train --resume chats\n/);
  expect(await first.status).toBe(130);
  expect(first.screen()).not.toContain('Nothing was trained');
  const interrupted = summaryOf(cwd, 'chats');
  const kept = interrupted.checkpointStep ?? interrupted.steps;
  expect(kept).toBeGreaterThanOrEqual(shown);
  expect(existsSync(path.join(cwd, 'runs/chats/model.safetensors'))).toBe(interrupted.steps > 0);

  const second = inTerminal(command, cwd);
  await second.shows(/Resume it\? \[Y\/n\] /);
  second.type('\r');
  await second.shows(new RegExp(`resuming after step ${kept}\n`));
  await second.shows(/heliotrope chat chats/);
  expect(await second.status, second.screen()).toBe(0);
  expect(existsSync(path.join(cwd, 'runs/chats-1'))).toBe(false);
  return interrupted;
}

/** Asks the same question on a terminal, on standard input, and with OpenAI's client. @returns the answer */
async function askEveryWay(cwd: string, model: string, question: string, temperature: string): Promise<string> {
  const sampling = ['--temperature', temperature, '--seed', '3', '--tokens', '8'];
  const piped = start(['chat', model, ...sampling], cwd, {}, true);
  piped.child.stdin!.end(`${question}\n`);
  const answer = (await piped.done).stdout.trim();
  expect(answer, piped.stderr()).not.toBe('');

  const chat = inTerminal(['chat', model, ...sampling, '--json'], cwd);
  const ask = async (keys: string): Promise<{ answer: string; promptTokens: number }> => {
    await chat.shows(/>>> /);
    chat.type(`${keys}\r`);
    return JSON.parse((await chat.shows(/\{\n.*?^\}/ms))[0]);
  };
  const [first, second] = [await ask(question), await ask(question)];
  expect(first.answer.trim()).toBe(answer);
  expect(second.promptTokens).toBeGreaterThan(first.promptTokens);
  expect(await ask(`/clear\r"""\r${question}\r"""`)).toEqual(first);
  const lines = `${question}\r${question}`;
  const [quoted, pasted] = [await ask(`/clear\r"""${lines}"""`), await ask(`/clear\r\u001b[200~${lines}\u001b[201~`)];
  expect(pasted.promptTokens).toBe(quoted.promptTokens);
  await chat.shows(/>>> /);
  chat.type(CTRL_D);
  expect(await chat.status).toBe(0);

  const server = inTerminal(['chat', model, '--serve', '--port', '0'], cwd);
  const [, url, key] = await server.shows(/export OPENAI_BASE_URL=(\S+)\nexport OPENAI_API_KEY=(\S+)\n/);
  expect(url).toMatch(/^http:\/\/127\.0\.0\.1:\d+\/openai\/v1$/);
  const env = { ...process.env, OPENAI_BASE_URL: url, OPENAI_API_KEY: key, NO_PROXY: '127.0.0.1' };
  const { stdout } = await promisify(execFile)(PYTHON!, ['-c', CLIENT, question, temperature], { env });
  expect(stdout.trim()).toBe(first.answer.trim());
  server.type(CTRL_C);
  expect(await server.status).toBe(0);
  return answer;
}

it.each([
  ['its only round', 60, 0],
  ['its second round', 30, 30],
])('a fine-tune that is interrupted in %s ends with the bits of one that was not', async (_, round, merged) => {
  const cwd = tinyFolder();
  const command = ['train', '--model', 'tiny', '--data', 'chats.jsonl', '--lr', '1e-3', '--set', 'stop.steps=60'];
  command.push(`outer.innerSteps=${round}`, 'sample.tokens=1', '--engine', 'embedded');
  const { steps, checkpointStep } = await interruptAndResume(command, cwd, merged + 10);
  expect([steps, checkpointStep! > merged]).toEqual([merged, true]);
  expect((await run([...command, '--name', 'whole'], cwd)).status).toBe(0);
  const [resumed, whole] = [summaryOf(cwd, 'chats'), summaryOf(cwd, 'whole')];
  expect(resumed).toMatchObject({ status: 'finished', steps: 60, weightsSha256: whole.weightsSha256 });
  // The steps before the checkpoint are computed once. A few after it, while the run stops, are repeated.
  expect((60 * resumed.tokens) / whole.tokens).toBeLessThan(60 + 10);
});

it('a model gives the same answer on a terminal, on standard input and to an OpenAI client', async () => {
  // The untrained model's most likely tokens are line breaks.
  await askEveryWay(tinyFolder(), 'tiny', 'Is 4 even?', '2');
});

it('an interrupted run is kept if a script repeats the command, or a user changes it or declines', async () => {
  const cwd = tinyFolder();
  const command = ['train', '--model', 'tiny', '--data', 'chats.jsonl', '--engine', 'embedded', 'stop.steps=5000'];
  const stopped = async (more: readonly string[], keptAs?: string, answer?: string): Promise<void> => {
    const terminal = inTerminal([...command, ...more], cwd, SLOW_STEPS);
    if (answer !== undefined) await terminal.shows(/Resume it\?/).then(() => terminal.type(answer));
    await terminal.shows(keptAs === undefined ? /folder runs.chats/ : new RegExp(`train --resume ${keptAs}\n`));
    expect((await run(['runs'], cwd)).stdout).toMatch(/chats +running/);
    terminal.type(CTRL_C);
    expect(await terminal.status, terminal.screen()).toBe(130);
  };
  await stopped([]);
  await stopped([], 'chats-1', 'n\r');
  await stopped(['--lr', '3e-4'], 'chats-2');
  const script = start([...command, '--lr', '3e-4'], cwd, SLOW_STEPS);
  await script.said('train --resume chats-3');
  script.child.kill('SIGINT');
  expect((await script.done).status).toBe(130);
  expect((await run(['runs', 'compare', 'chats', 'chats-1'], cwd)).stdout).toMatch(/inner\.learningRate +0\.0003 /);
});

it('Ctrl-C stops an answer, and the chat goes on', async () => {
  const chat = inTerminal(['chat', 'tiny', '--temperature', '0', '--tokens', '100000'], tinyFolder());
  await chat.shows(/>>> /);
  chat.type('Hello\r');
  // This model answers with line breaks, which are not shown, and never ends.
  await chat.shows(/Hello\n/);
  chat.type(CTRL_C);
  await chat.shows(/>>> /);
  chat.type('/bye\r');
  expect(await chat.status).toBe(0);
  expect(chat.screen()).not.toContain('was cut');
});

it('SmolLM2-135M-Instruct learns the format of the included chats across an interruption', async () => {
  const cwd = emptyFolder();
  cpSync(path.join(ROOT, 'examples/chats.jsonl'), path.join(cwd, 'chats.jsonl'));
  const model = 'HuggingFaceTB/SmolLM2-135M-Instruct';
  await interruptAndResume(['train', '--model', model, '--data', 'chats.jsonl', '--epochs', '1'], cwd, 2);
  expect(await askEveryWay(cwd, 'chats', 'Classify: a small songbird', '0')).toMatch(/^Category: /);
  const base = await run(['chat', model, 'Classify: a small songbird', '--tokens', '8'], cwd);
  expect([base.status, base.stdout]).toEqual([0, expect.stringMatching(/\w/)]);
});
