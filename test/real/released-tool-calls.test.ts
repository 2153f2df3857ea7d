/** Islands of 0.5.0, whose text reader is older, with their own files of tool calls. */
import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import type { Summary } from '../../src/report/summary.ts';
import { CliProcess } from '../compat/cli-process.ts';
import { checkOut, RELEASES, ROOT } from '../compat/releases.ts';
import { scratch } from '../e2e/command.ts';
import { writeTinyBase } from '../ml/models/tiny-base.ts';

const { commit } = RELEASES.find(({ version }) => version === '0.5.0')!;
const TEMPLATE = `{% for m in messages %}{{ m.role[0] }}:{{ m.content }}{% for c in m.tool_calls or [] %}\
{{ c.function.name }}{{ c.function.arguments | tojson }}{% endfor %}{{ eos_token }}{% endfor %}\
{% if add_generation_prompt %}a:{% endif %}`;

/** Hosts a run whose calls have one argument, a digit followed by `decimals`. */
function served(decimals: string, isPrivate: boolean) {
  const folder = scratch();
  onTestFinished(() => rmSync(folder, { recursive: true, force: true, maxRetries: 5 }));
  const write = (file: string, text: string): void => writeFileSync(path.join(folder, file), text);
  writeTinyBase('llama', path.join(folder, 'base'));
  write('base/tokenizer_config.json', JSON.stringify({ chat_template: TEMPLATE, eos_token: '<|endoftext|>' }));
  const record = (i: number): string =>
    `{"messages": [{"role": "user", "content": "${i}"}, {"role": "assistant", "content": "", "tool_calls": [{"function": {"name": "f", "arguments": {"n": ${i % 10}${decimals}}}}]}]}\n`;
  for (const [n, name] of ['host', 'own'].entries())
    write(`${name}.jsonl`, Array.from({ length: 100 }, (_, i) => record(100 * n + i)).join(''));
  const file = {
    model: { base: 'base' },
    data: { paths: 'host.jsonl', private: isPrivate },
    islands: 2,
    batch: 2,
    inner: { optimizer: 'adamw', rate: 0.02, warmUpSteps: 2 },
    outer: { innerSteps: 10, quorum: 2 },
    stop: { steps: 40 },
    sample: { tokens: 2 },
  };
  write('calls.yaml', JSON.stringify(file));
  const start = (checkout: string, name: string, args: readonly string[]): CliProcess => {
    const started = new CliProcess(checkout, folder, args, { HELIOTROPE_HOME: path.join(folder, 'homes', name) });
    onTestFinished(() => started.stop());
    return started;
  };
  const host = start(ROOT, 'host', ['serve', 'calls.yaml', '--port', '0', '--no-lan', '--jsonl']);
  const options = ['--data', 'own.jsonl', '--threads', '1', '--engine', 'embedded'];
  return {
    host,
    join: async (checkout: string, name: string) =>
      start(checkout, name, ['join', await host.link(), '--name', name, '--state', name, ...options]).succeeds(),
    summary: (): Summary => JSON.parse(readFileSync(path.join(folder, 'runs/calls/summary.json'), 'utf8')),
  };
}

it.each([false, true])('trains on calls that both readers render alike (private data: %s)', async (isPrivate) => {
  const { host, join, summary } = served('', isPrivate);
  await Promise.all([join(checkOut(commit), 'old'), join(ROOT, 'current'), host.succeeds()]);
  const { status, islandDetails } = summary();
  const [current, old] = islandDetails.map(({ tokens }) => tokens);
  expect(status).toBe('finished');
  // All calls are equally long, so islands that render them alike count the same tokens.
  expect([old! > 0, old]).toEqual([true, current]);
});

it.each([false, true])('is refused if it would write 1.0 as 1 (private data: %s)', async (isPrivate) => {
  await expect(served('.0', isPrivate).join(checkOut(commit), 'old')).rejects.toThrow('HELIO-4006');
});
