/** A federation of Python loops with `outer.weighting: tokens`, whose sites know their numbers of examples. */
import { execFile } from 'node:child_process';
import { copyFileSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { promisify } from 'node:util';
import { expect, it, onTestFinished } from 'vitest';
import { readSafetensors } from '../../src/ml/tensor/safetensors.ts';
import { CliProcess } from '../compat/cli-process.ts';
import { ROOT, scratch } from '../e2e/command.ts';
import { PYTHON } from '../pytorch/python.ts';

/** Each step adds `value` to every weight. The loop waits in its second round, because a finished run has no log. */
const LOOP = `
import os, sys, time, torch, heliotrope
link, name, value, tokens, examples = *sys.argv[1:3], float(sys.argv[3]), int(sys.argv[4]), int(sys.argv[5])
model = torch.nn.Linear(64, 64, bias=False)
torch.nn.init.zeros_(model.weight)
optimizer = torch.optim.SGD(model.parameters(), 1.0)
steps = 0
with heliotrope.join(link, model, optimizer, name=name, state=name, tokens=lambda: tokens, examples=examples) as island:
    while not island.should_stop:
        model.weight.grad = torch.full((64, 64), -value)
        optimizer.step()
        steps += 1
        while steps == 3 and not os.path.exists("continue"):
            time.sleep(0.05)
`;

/** Each site's name, value, tokens per step and examples. */
const SITES = ['north 0.01 8 100', 'west 0.02 4 200', 'east 0.07 4 700'].map((site) => site.split(' '));
const STEPS = 4;

it.skipIf(PYTHON === undefined).each([{ secureAggregation: {} }, { upCodec: 'int8' }])(
  'weights sites by their tokens, and stores neither their sizes nor their updates, with %j',
  async (outer) => {
    const folder = scratch();
    onTestFinished(() => rmSync(folder, { recursive: true, force: true, maxRetries: 5 }));
    const file = {
      model: { architecture: 'external', tokensPerStep: 8 },
      islands: 3,
      outer: { strategy: 'fedavg', weighting: 'tokens', innerSteps: 2, quorum: 3, ...outer },
      stop: { steps: STEPS },
    };
    writeFileSync(path.join(folder, 'sites.yaml'), JSON.stringify(file));
    const host = new CliProcess(ROOT, folder, ['serve', 'sites.yaml', '--port', '0', '--no-lan', '--jsonl']);
    onTestFinished(() => host.stop());
    const link = await host.link();
    const sites = SITES.map((site) => {
      const own = { HELIOTROPE_HOME: path.join(folder, 'homes', site[0]!), PYTHONPATH: path.join(ROOT, 'python/src') };
      const options = { cwd: folder, env: { ...process.env, ...own } };
      const started = promisify(execFile)(PYTHON!, ['-c', LOOP, link, ...site], options);
      onTestFinished(() => void started.child.kill('SIGKILL'));
      return started;
    });
    const run = path.join(folder, 'runs/sites');
    await host.prints(/"kind":"merge"/);
    const logs = () => {
      // The host locks its database.
      for (const name of ['run.sqlite', 'run.sqlite-wal']) copyFileSync(path.join(run, name), path.join(folder, name));
      using database = new DatabaseSync(path.join(folder, 'run.sqlite'));
      return database.prepare('SELECT what FROM helio_merges').all();
    };
    // Only a log of single uploads has a decision.
    await expect.poll(logs).toHaveLength(1);
    expect(logs()[0]!.what).not.toContain('"decision"');
    writeFileSync(path.join(folder, 'continue'), '');
    await Promise.all([host.succeeds(), ...sites]);

    const weights = readSafetensors(readFileSync(path.join(run, 'model.safetensors')), 'the model').read('weight');
    expect(weights[0]).toBeCloseTo((STEPS * (8 * 0.01 + 4 * 0.02 + 4 * 0.07)) / 16, 3);
    expect(readFileSync(path.join(run, 'metrics.jsonl'), 'utf8')).not.toContain('"kind":"examples"');
  },
);
