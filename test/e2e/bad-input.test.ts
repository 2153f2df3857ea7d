import { spawnSync } from 'node:child_process';
import {
  appendFileSync,
  chmodSync,
  cpSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmSync,
  truncateSync,
  writeFileSync,
} from 'node:fs';
import { createServer } from 'node:net';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { beforeAll, describe, expect, it, vi } from 'vitest';
import { orUndefined } from '../../src/util/attempt.ts';
import { mayMount } from '../may-mount.ts';
import { SLOW_STEPS } from '../slow-steps.ts';
import { LEARNING, NOVEL, type Outcome, run, runWarm, scratch, start, startWarm, tinyRun } from './command.ts';
import { lightRun } from './light-run.ts';

const asRoot = process.getuid?.() === 0;
const hasMounts = mayMount();
const folder = scratch();
const text = (name: string, content: string): string => {
  writeFileSync(path.join(folder, name), content);
  return path.join(folder, name);
};

describe('bad input fails with one clear message and leaves no partial output', () => {
  const words = 'A sentence about a house, a garden and a walk to the sea. '.repeat(40);
  const corpus = text('corpus.txt', words.repeat(20));
  /** The model's settings begin on line 4. */
  const withModel = (name: string, ...settings: string[]): string =>
    text(`${name}.yaml`, `data: ${corpus}\ntokenizer: { vocabularySize: 260 }\nmodel:\n  ${settings.join('\n  ')}\n`);
  type Case = [name: string, file: () => string, status: number, message: RegExp];
  const refusedBy =
    (command: (file: string) => Promise<Outcome>) =>
    async (...[, file, status, message]: Case): Promise<void> => {
      const runs = (): string[] =>
        existsSync(path.join(folder, 'runs')) ? readdirSync(path.join(folder, 'runs')) : [];
      const before = runs();
      const outcome = await command(file());
      expect(outcome.stderr).toMatch(message);
      expect(outcome.stderr).not.toMatch(/\n\s+at /);
      expect(outcome.status).toBe(status);
      expect(runs()).toEqual(before);
    };

  it.each<Case>([
    ['a missing run file', () => path.join(folder, 'none.yaml'), 2, /HELIO-1001.*none\.yaml does not exist/],
    ['YAML that does not parse', () => text('syntax.yaml', 'data: [a\nbatch: 3'), 2, /HELIO-1001.*syntax\.yaml:2:\d/],
    [
      'an unknown key',
      () => text('key.yaml', 'data: x.txt\nouter:\n  inerSteps: 5\n'),
      2,
      /key\.yaml:3:3: unknown key outer\.inerSteps.*Did you mean innerSteps\?/s,
    ],
    ['a wrong type', () => text('type.yaml', 'data: x.txt\nbatch: many\n'), 2, /type\.yaml:2:1: batch is "many"/],
    [
      'a number out of range',
      () => text('range.yaml', 'data: x.txt\nstop: { steps: 0 }\n'),
      2,
      /range\.yaml:2:\d+: stop\.steps is 0/,
    ],
    [
      'a fraction for a count',
      () => text('fraction.yaml', 'data: x.txt\nbatch: 2.5\n'),
      2,
      /fraction\.yaml:2:1: batch is 2\.5.*must be a whole number/s,
    ],
    ['no data', () => text('nodata.yaml', 'batch: 3\n'), 2, /nodata\.yaml:1:1: data is missing/],
  ])(
    '%s',
    refusedBy((file) => runWarm(['train', file], folder)),
  );

  // The coordinator finds these errors. `train` passes them on, which this case stands for.
  it.each<Case>([
    [
      'a missing corpus',
      () => tinyRun(folder, 'missing', { data: 'nowhere/*.txt' }),
      2,
      /HELIO-1003.*nowhere\/\*\.txt.*matches no file/,
    ],
  ])(
    '%s',
    refusedBy((file) => start(['train', file], folder).done),
  );

  it.each<Case>([
    [
      'an empty corpus',
      () => tinyRun(folder, 'empty', { data: text('empty.txt', '') }),
      2,
      /HELIO-1003.*empty\.txt is empty/,
    ],
    [
      'a corpus shorter than the context',
      () =>
        tinyRun(folder, 'short', { data: text('short.txt', words), tokenizer: { vocabularySize: 260 }, context: 4096 }),
      2,
      /HELIO-1003.*one context needs 4097.*smaller sequenceLength/s,
    ],
    [
      'a vocabulary larger than the corpus supports',
      () => tinyRun(folder, 'vocabulary', { data: text('few.txt', words), tokenizer: { vocabularySize: 5000 } }),
      2,
      /HELIO-1004.*5000 is more than the corpus supports.*at most/s,
    ],
    [
      'a foreign tokenizer',
      () => tinyRun(folder, 'foreign', { tokenizer: { path: text('odd.json', '{}') } }),
      2,
      /HELIO-1004.*odd\.json/s,
    ],
    [
      'sizes that do not divide',
      () => withModel('sizes', 'width: 100', 'heads: 3'),
      2,
      /HELIO-1002.*sizes\.yaml:5:3: model\.hiddenSize 100 divided by model\.heads 3 must be an even integer/,
    ],
    [
      'a width, under its old name, that the default heads do not divide',
      () => withModel('width', 'architecture: gpt2', 'layers: 1', 'width: 101'),
      2,
      /HELIO-1002.*width\.yaml:6:3: model\.hiddenSize 101 is not divisible/,
    ],
    [
      'a quorum larger than the number of islands',
      () => tinyRun(folder, 'quorum', { outer: { quorum: 5 } }),
      2,
      /HELIO-1001.*outer\.quorum 5 is more than the 4 islands/,
    ],
    [
      'an overlap as long as a round',
      () => tinyRun(folder, 'overlap', { outer: { innerSteps: 5, overlapSteps: 5 } }),
      2,
      /outer\.overlapSteps 5 must be less than outer\.innerSteps 5/,
    ],
    [
      'mixing without overlap',
      () => tinyRun(folder, 'mixing', { outer: { mixingAlpha: 0.5 } }),
      2,
      /outer\.mixingAlpha 0\.5 mixes in.*outer\.overlapSteps is 0/,
    ],
    [
      'more fragments than tensors',
      () => tinyRun(folder, 'fragments', { outer: { fragments: 500 } }),
      2,
      /outer\.fragments 500 is more than/,
    ],
  ])(
    '%s',
    refusedBy((file) => runWarm(['serve', file, '--port', '0'], folder)),
  );

  it.each([
    ['serve --log json', 'HELIOTROPE_LOG_LEVEL', /HELIO-1006 HELIOTROPE_LOG_LEVEL is "high".*debug, info, warn/s],
    ['train', 'HELIOTROPE_PRIORITY', /HELIO-1006 HELIOTROPE_PRIORITY is "high".*low or normal/s],
    ['serve', 'HELIOTROPE_SPILL_MB', /HELIO-1001 HELIOTROPE_SPILL_MB is "high"/],
  ])('%s with a wrong value in %s', (command, variable, message) => {
    // With the same variables, the cases share a process. Each command reports the first one that it reads.
    const wrong = { HELIOTROPE_LOG_LEVEL: 'high', HELIOTROPE_PRIORITY: 'high', HELIOTROPE_SPILL_MB: 'high' };
    const refused = refusedBy((file) => runWarm([...command.split(' '), file, '--port', '0'], folder, wrong));
    return refused(variable, () => tinyRun(folder, 'variable'), 2, message);
  });

  it.each([
    ['--runs', ['--runs', NOVEL], {}],
    ['HELIOTROPE_RUNS', [], { HELIOTROPE_RUNS: NOVEL }],
  ])('a file in %s', async (source, options, environment) => {
    const { status, stderr } = await runWarm(['runs', ...options], folder, environment);
    expect(stderr).toContain(`HELIO-1006 ${source} names ${NOVEL}, which is a file.`);
    expect(status).toBe(2);
    expect((await runWarm(['cache', 'list', ...options], folder, environment)).status).toBe(0);
  });

  it.each([
    ['--runs', ['--runs', ''], {}],
    ['HELIOTROPE_RUNS', [], { HELIOTROPE_RUNS: '' }],
  ])('takes an empty %s for the current folder, as released versions do', async (_, options, environment) => {
    const { stderr } = await runWarm(['eval', 'absent', ...options], folder, environment);
    expect(stderr).toContain(`There is no run absent (looked in ${path.join(folder, 'absent')}`);
  });

  it("refuses to store a run in its data's folder", async () => {
    const project = scratch();
    cpSync(text('novel.txt', words.repeat(10)), path.join(project, 'novels/novel.txt'));
    const file = tinyRun(project, 'novels', { data: 'novels' });
    const { status, stderr } = await runWarm(['serve', file, '--runs', '.', '--port', '0'], project);
    expect([status, stderr]).toEqual([2, expect.stringContaining('which holds its input novels')]);
    expect(readdirSync(path.join(project, 'novels'))).toEqual(['novel.txt']);
  });

  it.each([
    ['train a.yaml --dryrun', "unknown option '--dryrun'"],
    ['trian', "unknown command 'trian'"],
    ['train a.yaml --islands 0', "'0' is invalid"],
  ])('reports the command line `%s` as JSON', async (line, what) => {
    const { status, stdout } = await runWarm([...line.split(' '), '--json'], folder);
    expect(JSON.parse(stdout)).toMatchObject({
      kind: 'error',
      code: 'HELIO-1006',
      what: expect.stringContaining(what),
    });
    expect(status).toBe(2);
  });

  it('reports a port that is in use', async () => {
    const blocker = createServer();
    await new Promise<void>((resolve) => blocker.listen(0, '127.0.0.1', resolve));
    const { port } = blocker.address() as { port: number };
    const runs = scratch();
    const outcome = await runWarm(['serve', tinyRun(folder, 'port'), '--port', String(port)], runs);
    expect([outcome.status, outcome.stderr]).toEqual([
      1,
      expect.stringMatching(/HELIO-4001.*127\.0\.0\.1:\d+.*--port 0/s),
    ]);
    expect(readdirSync(runs)).toEqual([]);
    blocker.close();
  });

  it('reports an unreachable coordinator', async () => {
    const outcome = await runWarm(['join', 'http://127.0.0.1:9/join', '--reconnect-timeout', '0'], folder);
    expect([outcome.status, outcome.stderr]).toEqual([
      3,
      expect.stringMatching(/HELIO-4002.*No coordinator answers at 127\.0\.0\.1:9/s),
    ]);
  });

  it('rejects an invalid invitation link', async () => {
    const outcome = await runWarm(['join', 'nonsense'], folder);
    expect([outcome.status, outcome.stderr]).toEqual([
      2,
      expect.stringMatching(/HELIO-1006.*nonsense is not an invitation link/s),
    ]);
  });

  it('suggests a command for a typo, and reports errors as JSON with --json', async () => {
    const outcome = await runWarm(['trian'], folder);
    expect([outcome.status, outcome.stderr]).toEqual([2, expect.stringContaining('train')]);
    const json = await run(['sample', 'nothing', '--json'], folder);
    expect([json.status, JSON.parse(json.stdout)]).toEqual([2, expect.objectContaining({ code: 'HELIO-1005' })]);
  });

  /** Runs `work` on a small, dedicated tmpfs. */
  const onDisk = async (options: string, work: (disk: string) => Promise<void>): Promise<void> => {
    const disk = scratch();
    expect(spawnSync('mount', ['-t', 'tmpfs', '-o', options, 'tmpfs', disk]).status).toBe(0);
    try {
      await work(disk);
    } finally {
      spawnSync('umount', ['-l', disk]);
    }
  };

  it.skipIf(asRoot)('reports a folder without write permission', async () => {
    const locked = scratch();
    chmodSync(locked, 0o555);
    const outcome = await runWarm(['train', tinyRun(folder, 'locked'), '--runs', path.join(locked, 'runs')], folder);
    expect([outcome.status, outcome.stderr]).toEqual([4, expect.stringMatching(/HELIO-3003.*create the run folder/s)]);
  });

  it.skipIf(!hasMounts)('reports a read-only disk', async () => {
    await onDisk('ro', async (disk) => {
      const outcome = await runWarm(['train', tinyRun(folder, 'locked'), '--runs', path.join(disk, 'runs')], folder);
      expect([outcome.status, outcome.stderr]).toEqual([
        4,
        expect.stringMatching(/HELIO-3003.*create the run folder/s),
      ]);
    });
  });

  it.skipIf(!hasMounts)('reports a full disk and leaves no partial files', async () => {
    await onDisk('size=500k', async (disk) => {
      const file = tinyRun(folder, 'full', { model: LEARNING.model, islands: 1, stop: { steps: 20 } });
      const outcome = await runWarm(['train', file, '--runs', path.join(disk, 'runs')], folder);
      expect([outcome.status, outcome.stderr]).toEqual([
        1,
        expect.stringMatching(/HELIO-3002.*No space left.*Free some space/s),
      ]);
      const left = readdirSync(disk, { recursive: true }).map(String);
      expect(left.filter((name) => name.endsWith('.tmp') || name.endsWith('model.safetensors'))).toEqual([]);
    });
  });

  it.skipIf(!hasMounts)('stops when the disk fills up during training, and resumes once space is freed', async () => {
    await onDisk('size=32m', async (disk) => {
      const place = ['--runs', path.join(disk, 'runs')];
      const settings = { islands: 1, stop: { steps: 100_000 }, checkpoints: { everyMerges: 1 } };
      const training = start(['train', lightRun(folder, 'filled', settings), ...place], folder, SLOW_STEPS);
      const lines = (): number => {
        const file = path.join(disk, 'runs/filled/metrics.jsonl');
        return existsSync(file) ? readFileSync(file, 'utf8').split('"kind":"merge"').length - 1 : 0;
      };
      await expect.poll(lines).toBeGreaterThan(2);
      const filler = path.join(disk, 'filler');
      // Also fill any space that is freed in the meantime.
      const fill = setInterval(() => {
        while (orUndefined(() => appendFileSync(filler, Buffer.alloc(2 ** 16)) ?? true));
      }, 20);
      const outcome = await training.done;
      clearInterval(fill);
      expect([outcome.status, outcome.stderr]).toEqual([
        1,
        expect.stringMatching(
          /error HELIO-3002 .*No space left.*\n +Free some space, then `heliotrope train --resume \S+\/runs\/filled`\.\n$/,
        ),
      ]);
      const merged = lines();
      rmSync(filler);
      const resumed = startWarm(['train', '--resume', 'filled', ...place], folder, SLOW_STEPS);
      await expect.poll(lines).toBeGreaterThan(merged);
      resumed.child.kill('SIGINT');
      expect((await resumed.done).status).toBe(130);
    });
  });

  describe('checkpoints', () => {
    let base = '';
    beforeAll(async () => {
      base = scratch();
      const file = lightRun(base, 'stopped', { islands: 1, stop: { steps: 100_000 } });
      const training = startWarm(['train', file], base, SLOW_STEPS);
      const metrics = path.join(base, 'runs/stopped/metrics.jsonl');
      await vi.waitFor(() => expect(readFileSync(metrics, 'utf8')).toContain('"kind":"merge"'), { timeout: 300_000 });
      training.child.kill('SIGINT');
      expect((await training.done).status).toBe(130);
    });
    interface Newest {
      readonly id: string;
      /** Returns the file path of a checkpoint part. */
      readonly blob: (part: string) => string;
    }
    const newestOf = (made: string): Newest => {
      const database = new DatabaseSync(path.join(made, 'run.sqlite'), { readOnly: true });
      const row = database
        .prepare('SELECT id, blobs FROM helio_checkpoints WHERE committed = 1 ORDER BY id DESC')
        .get()!;
      database.close();
      const blobs = JSON.parse(String(row.blobs)) as Record<string, string>;
      return { id: String(row.id), blob: (part) => path.join(made, 'blobs', blobs[part]!) };
    };
    const damaged = (damage: (run: string, newest: Newest) => void): string => {
      const copy = scratch();
      cpSync(base, copy, { recursive: true });
      const made = path.join(copy, 'runs/stopped');
      damage(made, newestOf(made));
      return copy;
    };

    it.each<[string, (run: string, newest: Newest) => void, RegExp]>([
      [
        'truncated',
        (_, { blob }) => truncateSync(blob('parameters'), 1000),
        /HELIO-3001.*blobs.*is damaged: its SHA-256 does not match/,
      ],
      ['foreign', (_, { blob }) => writeFileSync(blob('velocity'), 'hello'), /HELIO-3001.*blobs.*is damaged/],
      ['missing', (_, { blob }) => rmSync(blob('residual')), /HELIO-3001.*blobs.*is missing/],
      [
        'of another model',
        (made) =>
          writeFileSync(
            path.join(made, 'run.yaml'),
            readFileSync(path.join(made, 'run.yaml'), 'utf8').replace('width: 32', 'width: 16'),
          ),
        /HELIO-3001.*elements, but/,
      ],
      [
        'without its database',
        (made) =>
          writeFileSync(path.join(made, 'run.sqlite'), 'not a database, certainly not one of SQLite'.repeat(20)),
        /HELIO-3001.*run\.sqlite is damaged, or is not a Heliotrope database/,
      ],
      [
        'with a database that has been replaced',
        (made) => {
          for (const ending of ['', '-wal', '-shm']) rmSync(path.join(made, `run.sqlite${ending}`), { force: true });
        },
        /HELIO-3001.*has no history of this run/,
      ],
    ])('%s', async (_, damage, message) => {
      const outcome = await runWarm(['serve', '--resume', 'stopped', '--port', '0'], damaged(damage));
      expect([outcome.status, outcome.stderr]).toEqual([1, expect.stringMatching(message)]);
    });

    it('reports a truncated island checkpoint, and continues without it', async () => {
      const copy = damaged((made, { id }) =>
        truncateSync(path.join(made, 'islands/island-1', `checkpoint-${id}.safetensors`), 100),
      );
      const metrics = path.join(copy, 'runs/stopped/metrics.jsonl');
      const merges = (): number => readFileSync(metrics, 'utf8').split('"kind":"merge"').length;
      const before = merges();
      const resumed = startWarm(['train', '--resume', 'stopped'], copy, SLOW_STEPS);
      await resumed.said(
        /skipping a damaged checkpoint.*checkpoint-.*is not a valid safetensors file.* Continuing from /,
      );
      await expect.poll(merges).toBeGreaterThan(before);
      resumed.child.kill('SIGINT');
      expect((await resumed.done).status).toBe(130);
    });
  });

  it('rejects a model with an unknown architecture', async () => {
    const copy = scratch();
    mkdirSync(path.join(copy, 'model'));
    writeFileSync(path.join(copy, 'model/config.json'), '{"model_type": "bert"}');
    const outcome = await run(['sample', 'model'], copy);
    expect([outcome.status, outcome.stderr]).toEqual([
      1,
      expect.stringMatching(/HELIO-3001.*config\.json.*model_type is "bert", but this needs a causal.*pytorch\.md/s),
    ]);
  });
});
