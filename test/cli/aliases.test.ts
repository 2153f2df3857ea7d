import { spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import path from 'node:path';
import type { Command } from 'commander';
import { afterAll, afterEach, describe, expect, it, onTestFinished, vi } from 'vitest';
import { completion } from '../../src/cli/commands/completion.ts';
import { RenamedOption } from '../../src/cli/common/renamed.ts';
import { buildProgram } from '../../src/cli/program.ts';
import { COMMAND_ALIASES, FLAG_ALIASES } from '../../src/util/aliases.ts';
import { MAIN } from '../e2e/command.ts';

const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-aliases-'));
afterAll(() => rmSync(folder, { recursive: true }));
afterEach(() => {
  vi.unstubAllEnvs();
  vi.restoreAllMocks();
});

const commandsOf = (parent: Command, prefix = ''): (readonly [string, Command])[] =>
  parent.commands.flatMap((command) => [
    [prefix + command.name(), command] as const,
    ...commandsOf(command, `${prefix}${command.name()} `),
  ]);
const commandNamed = (name: string): Command => new Map(commandsOf(buildProgram(() => {}))).get(name)!;

/** The options that a command's action receives. Required arguments and options get placeholders. */
function parsed(name: string, ...words: string[]): Record<string, unknown> {
  const program = buildProgram(() => {});
  const command = new Map(commandsOf(program)).get(name)!.action(() => {});
  vi.spyOn(process.stderr, 'write').mockReturnValue(true);
  const required = [
    ...command.registeredArguments.filter((each) => each.required).map(() => 'x'),
    ...command.options.filter(({ mandatory }) => mandatory).flatMap(({ long }) => [long!, '1']),
  ];
  program.parse([...name.split(' '), ...required, ...words], { from: 'user' });
  return command.opts();
}

/** For each earlier flag: its argument, and the option that release 0.3.0 parsed from it. */
const RELEASED: Readonly<Record<string, readonly [words: string[], option: object]>> = {
  '--and-islands': [[], { andIslands: true }],
  '--by-hand': [[], { byHand: true }],
  '--context': [['512'], { context: 512 }],
  '--for': [['carbon'], { for: 'carbon' }],
  '--host-link': [['2Gbit/s'], { hostLink: 2_000 }],
  '--host-speed': [['4'], { hostSpeed: 4 }],
  '--lease': [['120'], { lease: 120 }],
  '--most-runs': [['3'], { mostRuns: 3 }],
  '--notice': [['2m'], { notice: 120 }],
  '--parent': [[], { parent: true }],
  '--patience': [['0'], { patience: 0 }],
  '--quiet': [['22:00-06:00'], { quiet: '22:00-06:00' }],
  '--reached-at': [['a:1'], { reachedAt: ['a:1'] }],
  '--roof': [['8kW'], { roof: '8kW' }],
  '--silence': [['2m'], { silence: 120 }],
  '--stand': [[], { stand: true }],
  '--store-patience': [['30'], { storePatience: 30 }],
  '--uplink': [['::1'], { uplink: ['::1'] }],
  '--wait': [['1.5'], { wait: 1.5 }],
};

const FLAGS = FLAG_ALIASES.flatMap(({ commands, ...alias }) => commands.map((command) => ({ command, ...alias })));

describe.each(FLAGS)('$command $old', ({ command, old, standard }) => {
  const [words, option] = RELEASED[old]!;

  it(`sets the same option as ${standard}`, () => {
    const options = parsed(command, standard, ...words);
    expect(options).toEqual({ ...parsed(command), ...option });
    expect(parsed(command, old, ...words)).toEqual(options);
    expect(parsed(command, [old, ...words].join('='))).toEqual(options);
  });

  it(`is refused together with ${standard}`, () => {
    expect(() => parsed(command, [old, ...words].join('='), standard, ...words)).toThrow(
      `${standard} and ${old} are both given`,
    );
  });

  it('is not in the help', () => {
    expect(
      commandNamed(command)
        .helpInformation()
        .match(/--[\w-]+/g),
    ).not.toContain(old);
  });
});

describe('renamed flags', () => {
  it('are exactly those in the table', () => {
    const found = commandsOf(buildProgram(() => {})).flatMap(([name, { options }]) =>
      options.flatMap((each) => (each instanceof RenamedOption ? [`${name} ${each.oldFlag} ${each.long}`] : [])),
    );
    expect(found.toSorted()).toEqual(
      FLAGS.map(({ command, old, standard }) => `${command} ${old} ${standard}`).toSorted(),
    );
  });

  it('are not confused with a value that looks like one', () => {
    expect(parsed('join', '--name', '--patience', '--reconnect-timeout', '5')).toMatchObject({
      name: '--patience',
      patience: 5,
    });
  });

  it.each(['serve', 'market serve'])('%s reads --heartbeat-timeout as seconds or as a duration', (command) => {
    const [inSeconds, inMinutes] = ['120', '2m'].map((value) => parsed(command, '--heartbeat-timeout', value));
    expect(inMinutes).toEqual(inSeconds);
    for (const value of ['0', '', 'soon', '2 weeks'])
      expect(() => parsed(command, '--heartbeat-timeout', value)).toThrow(/must be from 1 to \d+ seconds/);
  });

  it('have their standard name in warnings', () => {
    parsed('train', '--stand');
    expect(process.stderr.write).toHaveBeenCalledWith(expect.stringMatching(/^--keep-open has no effect/));
  });
});

describe('the environment and --config', () => {
  function configured(text: string): unknown {
    const file = path.join(folder, 'serve.yaml');
    writeFileSync(file, text);
    return parsed('serve', '--config', file).lease;
  }

  it.each(['lease', 'heartbeat-timeout'])('read the key %s', (key) => {
    expect(configured(`${key}: 40`)).toBe(40);
  });

  it.each(['HELIOTROPE_LEASE', 'HELIOTROPE_HEARTBEAT_TIMEOUT'])('read %s, between the flag and the file', (name) => {
    vi.stubEnv(name, '50');
    expect([configured('lease: 40'), configured('heartbeat-timeout: 40')]).toEqual([50, 50]);
    expect(['--lease', '--heartbeat-timeout'].map((flag) => parsed('serve', flag, '60').lease)).toEqual([60, 60]);
  });

  it('refuse both names in one place', () => {
    expect(() => configured('lease: 1\nheartbeat-timeout: 2')).toThrow(
      'serve.yaml: heartbeat-timeout and lease are both',
    );
    vi.stubEnv('HELIOTROPE_LEASE', '1');
    vi.stubEnv('HELIOTROPE_HEARTBEAT_TIMEOUT', '2');
    expect(() => parsed('serve')).toThrow('HELIOTROPE_HEARTBEAT_TIMEOUT and HELIOTROPE_LEASE are both given');
  });
});

describe('renamed commands', () => {
  const heliotrope = (line: string) =>
    spawnSync(process.execPath, [MAIN, ...line.split(' ')], {
      cwd: folder,
      env: { ...process.env, HELIOTROPE_HOME: folder, HELIOTROPE_RUNS: folder },
      encoding: 'utf8',
    });

  it.each(COMMAND_ALIASES)('$old is hidden, and has the arguments and options of $standard', ({ old, standard }) => {
    const syntaxOf = ({ registeredArguments, options }: Command) => [
      registeredArguments.map((each) => each.name()),
      options.map(({ flags }) => flags).filter((flags) => flags !== '--json'),
    ];
    const isListed = (command: Command): boolean =>
      command.parent === null ||
      (command.parent.createHelp().visibleCommands(command.parent).includes(command) && isListed(command.parent));
    const [earlier, now] = [commandNamed(old), commandNamed(standard)];
    expect(syntaxOf(earlier)).toEqual(syntaxOf(now));
    expect([isListed(earlier), isListed(now)]).toEqual([false, true]);
  });

  it.each([
    ['run list', 'runs status', [], 'GET /v1/runs', ''],
    ['run submit', 'runs submit', [path.join(folder, 'a.yaml')], 'POST /v1/runs', '"name":"a"'],
    ...['stop', 'pause', 'resume', 'remove'].map((kind): [string, string, string[], string, string] => [
      `run ${kind}`,
      `runs ${kind}`,
      ['a'],
      'POST /v1/runs/a/commands',
      `"kind":"${kind}"`,
    ]),
  ])('%s and %s send the same request', async (old, standard, words, route, body) => {
    const requests: string[] = [];
    const host = createServer(async (request, response) => {
      requests.push(`${request.method} ${request.url} ${(await request.toArray()).join('')}`);
      response.setHeader('content-type', 'application/json').end('[]');
    });
    await new Promise<void>((resolve) => host.listen(0, '127.0.0.1', resolve));
    onTestFinished(() => void host.close());
    writeFileSync(path.join(folder, 'a.yaml'), 'data: a.txt');
    vi.stubEnv('HELIOTROPE_TOKEN', 'token');
    const output = vi.spyOn(process.stdout, 'write').mockReturnValue(true);
    vi.spyOn(process.stderr, 'write').mockReturnValue(true);
    const url = `http://127.0.0.1:${(host.address() as AddressInfo).port}`;
    for (const name of [old, standard])
      await buildProgram(() => {}).parseAsync([...name.split(' '), ...words, '--host', url, '--json'], {
        from: 'user',
      });
    expect(requests).toEqual([expect.stringMatching(`^${route} .*${body}`), requests[0]]);
    expect(output.mock.calls).toEqual([[expect.stringMatching(/^[[{]/)], output.mock.calls[0]]);
  });

  it('token make and token create both create a token', () => {
    for (const name of ['make', 'create']) expect(heliotrope(`token ${name} --name ${name}`).status).toBe(0);
    const tokens: { name: string }[] = JSON.parse(heliotrope('token list --json').stdout);
    expect(tokens.map(({ name }) => name).toSorted()).toEqual(['create', 'make']);
  });

  it.each([
    ['rules', 'policy watch', 'missing.yaml', 'missing.yaml'],
    ['ledger decide', 'ledger resolve', 'payment maybe', 'must be paid or unpaid'],
  ])('%s and %s run the same action', (old, standard, words, message) => {
    for (const name of [old, standard]) expect(heliotrope(`${name} ${words}`).stderr).toContain(message);
  });
});

it('bash completes the standard names only', () => {
  const write = vi.spyOn(process.stdout, 'write').mockReturnValue(true);
  completion(
    'bash',
    buildProgram(() => {}),
  );
  const script = write.mock.calls.map(([text]) => text).join('');
  const completed = (line: string): string[] => {
    const call = `COMP_WORDS=(heliotrope ${line}); COMP_CWORD=${line.split(' ').length}; _heliotrope; echo "\${COMPREPLY[@]}"`;
    return spawnSync('bash', ['-c', script + call], { cwd: folder, encoding: 'utf8' })
      .stdout.trim()
      .split(' ');
  };
  expect([...new Set(completed('ru'))]).toEqual(['runs']);
  expect(completed('token cr')).toEqual(['create']);
  expect(completed('token ma')).toEqual(['']);
  expect(completed('serve --max-')).toEqual(['--max-up', '--max-runs']);
  expect(completed('serve --most')).toEqual(['']);
});
