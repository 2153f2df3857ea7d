import { type ChildProcess, spawn, spawnSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { chmodSync, chownSync, existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { afterEach, describe, expect, it } from 'vitest';
import { parse } from 'yaml';
import { PROVIDERS_TEXT } from '../../src/api/schemas/machine-text.ts';
import { freePort } from '../services/ports.ts';
import { firstVariants } from '../soak.ts';
import { ROOT, scratch, tinyRun } from './command.ts';

/** Tests the systemd units, image and wrappers in deploy/ and bin/, without running systemd or Docker. */

const UNITS = ['coordinator', 'island', 'community'].map((name) => `heliotrope-${name}.service`);
const unitText = (unit: string): string => readFileSync(path.join(ROOT, 'deploy', unit), 'utf8');
const has = (command: string, ...args: readonly string[]): boolean => spawnSync(command, args).status === 0;
/** Substitutes local paths, including the Node binary that runs the tests, which may not be in node_modules/node. */
const installedAt = (text: string): string =>
  text.replaceAll('/opt/heliotrope/node_modules/node/bin/node', process.execPath).replaceAll('/opt/heliotrope', ROOT);

const ends: (() => void)[] = [];
afterEach(() => {
  for (const end of ends.splice(0).reverse()) end();
});
const temporary = (): string => {
  const folder = scratch();
  ends.push(() => rmSync(folder, { recursive: true, force: true }));
  return folder;
};

interface Service {
  readonly child: ChildProcess;
  said(text: string): Promise<void>;
  stderr(): string;
  /** The exit code, or the terminating signal. */
  readonly ended: Promise<number | string | null>;
}

/** Starts a command in its own process group, as a service manager does. */
function service(command: readonly string[], cwd: string, env: NodeJS.ProcessEnv): Service {
  const [file, ...args] = command;
  const child = spawn(file!, args, { cwd, env, detached: true, stdio: ['ignore', 'ignore', 'pipe'] });
  let stderr = '';
  child.stderr.on('data', (data) => {
    stderr += data;
  });
  ends.push(() => {
    try {
      process.kill(-child.pid!, 'SIGKILL');
    } catch {
      // The process has already exited.
    }
  });
  const ended = new Promise<number | string | null>((resolve) =>
    child.once('close', (status, signal) => resolve(status ?? signal)),
  );
  const said = (text: string): Promise<void> => expect.poll(() => stderr, { interval: 100 }).toContain(text);
  return { child, ended, said, stderr: () => stderr };
}

const toGroup = ({ child }: Service, signal: NodeJS.Signals): boolean => process.kill(-child.pid!, signal);

describe.skipIf(!has('systemd-analyze', '--version'))('the systemd units', () => {
  it.each(UNITS)('%s passes systemd-analyze verify and has a low exposure level', (unit) => {
    const file = path.join(temporary(), unit);
    writeFileSync(file, installedAt(unitText(unit)).replace(/^Documentation=.*\n/m, ''));
    const verified = spawnSync('systemd-analyze', ['verify', file], { encoding: 'utf8' });
    expect([verified.status, verified.stderr]).toEqual([0, '']);
    const { status, stdout } = spawnSync('systemd-analyze', ['security', '--offline=true', '--threshold=20', file], {
      encoding: 'utf8',
    });
    expect([status, stdout.split('\n').at(-2)]).toEqual([0, expect.stringMatching(/exposure level/)]);
  });

  it('the GPU drop-in leaves the island without a device filter, and unable to set the clock', () => {
    const file = path.join(temporary(), UNITS[1]!);
    writeFileSync(file, installedAt(unitText(UNITS[1]!)).replace(/^Documentation=.*\n/m, ''));
    mkdirSync(`${file}.d`);
    writeFileSync(`${file}.d/gpu.conf`, unitText('heliotrope-island-gpu.conf'));
    const analyze = (...args: string[]) => spawnSync('systemd-analyze', [...args, file], { encoding: 'utf8' });
    expect(analyze('verify')).toMatchObject({ status: 0, stderr: '' });
    const checks: { name: string; set: boolean }[] = JSON.parse(
      analyze('security', '--offline=true', '--json=short').stdout,
    );
    expect(Object.fromEntries(checks.map(({ name, set }) => [name, set]))).toMatchObject({
      'PrivateDevices=': false,
      'DeviceAllow=': false,
      'ProtectClock=': false,
      'SupplementaryGroups=': false,
      'SystemCallFilter=~@clock': true,
    });
  });
});

describe('a service', () => {
  /** Runs as an unprivileged user if the test is able to. That user needs access to Node and the source. */
  const NOBODY = ['--reuid=10001', '--regid=10001', '--clear-groups', '--bounding-set=-all', '--inh-caps=-all'];
  const asNobody =
    process.getuid?.() === 0 && has('setpriv', ...NOBODY, '--no-new-privs', process.execPath, '--version')
      ? ['setpriv', ...NOBODY, '--no-new-privs']
      : [];

  it('runs a community of approved machines with the command line of its unit and its Compose file', async () => {
    const [state, port] = [temporary(), await freePort()];
    if (asNobody.length > 0) chownSync(state, 10_001, 10_001);
    const unit = installedAt(unitText(UNITS[2]!)).replaceAll('%S/heliotrope-community', state);
    const filled = (command: string): string => command.replace(/\$\{ANNOUNCE.*/, 'train.example.org:7420');
    const command = filled(/^ExecStart=(.*)$/m.exec(unit)![1]!);
    expect(command.split('main.ts ')[1]).toBe(
      filled(parse(unitText('compose.community.yaml')).services.server.command),
    );
    const variables = [...unit.matchAll(/^Environment=(.*)$/gm)].flatMap(([, line]) => line!.split(' '));
    const serving = service(
      [...asNobody, ...command.split(' '), '--host', '127.0.0.1', '--port', String(port)],
      state,
      Object.fromEntries(variables.map((each) => each.split('='))),
    );
    await serving.said('market address');
    expect(serving.stderr()).toContain(PROVIDERS_TEXT.approved);
    toGroup(serving, 'SIGTERM');
    expect(await serving.ended).toBe(0);
  });

  it("started with the unit's command line exits 0 on SIGTERM to its process group, and resumes on restart", async () => {
    const folder = temporary();
    const [etc, state] = ['etc', 'state'].map((name) => path.join(folder, name));
    mkdirSync(etc!);
    tinyRun(etc!, 'run', { islands: 1, sample: { tokens: 1 } });
    writeFileSync(path.join(etc!, 'serve.yaml'), 'port: 0\ntls: self-signed\n');
    // The same mode as systemd's StateDirectory.
    mkdirSync(state!, { mode: 0o700 });
    chmodSync(folder, 0o755);
    if (asNobody.length > 0) chownSync(state!, 10_001, 10_001);
    const unit = installedAt(unitText(UNITS[0]!))
      .replaceAll('/etc/heliotrope', etc!)
      .replaceAll('%S/heliotrope', state!);
    const setting = (name: string): string => new RegExp(`^${name}=(.*)$`, 'm').exec(unit)![1]!;
    const env = Object.fromEntries(
      setting('Environment')
        .split(' ')
        .map((each) => each.split('=')),
    );
    const begin = (): Service =>
      service([...asNobody, ...setting('ExecStart').split(' ')], setting('WorkingDirectory'), env);
    for (let life = 0; life < 2; life++) {
      const serving = begin();
      await serving.said('"event":"serving"');
      const { listens } = JSON.parse(readFileSync(path.join(state!, 'runs/run/served.json'), 'utf8')) as {
        listens: { port: number };
      };
      const health = (port: number) =>
        spawnSync(process.execPath, [path.join(ROOT, 'deploy/health.mjs')], {
          env: { HELIOTROPE_PORT: String(port) },
          encoding: 'utf8',
        });
      const { status, stdout } = health(listens.port);
      expect([status, stdout]).toEqual([0, 'HTTP 200\n']);
      toGroup(serving, 'SIGTERM');
      expect([await serving.ended, serving.stderr()]).toEqual([0, expect.stringContaining('stopped; resume the run')]);
      expect(existsSync(path.join(state!, 'runs/run/run.lock'))).toBe(false);
      expect(health(listens.port).status).toBe(1);
    }
  });

  const stamp = path.join(ROOT, 'node_modules/.heliotrope-installed');
  const lock = createHash('sha256')
    .update(readFileSync(path.join(ROOT, 'package-lock.json')))
    .digest('hex');
  const bin = path.join(ROOT, 'bin/heliotrope.mjs');
  const wrapper = path.join(ROOT, 'scripts/with-node.mjs');
  type Stop = readonly [send: (serving: Service) => boolean, status: number];
  const STOPS: readonly Stop[] = [
    [({ child }) => child.kill('SIGTERM'), 0],
    [(serving) => toGroup(serving, 'SIGINT'), 130],
    [(serving) => toGroup(serving, 'SIGTERM'), 0],
  ];
  // The first two launchers replace themselves with the program, which is then alone in its process group.
  const ways: [string, string[], boolean, readonly Stop[]][] = [
    ['bin/heliotrope.mjs', [bin], true, firstVariants(1, STOPS)],
    // The wrapper would reinstall dependencies if the stamp did not match the lock file.
    [
      'scripts/with-node.mjs',
      [wrapper, path.join(ROOT, 'src/cli/main.ts')],
      existsSync(stamp) && readFileSync(stamp, 'utf8') === lock,
      firstVariants(1, STOPS),
    ],
    [
      'a process that cannot be replaced',
      ['--import', 'data:text/javascript,process.execve=undefined', bin],
      true,
      firstVariants(2, STOPS),
    ],
  ];
  it.for(ways)(
    "started by %s exits with the program's exit code, whichever process receives the signal",
    async ([, way, possible, stops], { skip }) => {
      skip(!possible);
      const folder = temporary();
      // A run on a table trains no tokenizer and samples no text.
      const file = path.join(folder, 'wrapped.yaml');
      const data = { table: path.join(ROOT, 'data/iris/iris.csv'), target: 'species' };
      writeFileSync(file, JSON.stringify({ data, model: { architecture: 'mlp', hidden: [4] }, islands: 1 }));
      const env = { ...process.env, HELIOTROPE_HOME: path.join(folder, 'home'), NO_COLOR: '1' };
      const serve = (): Service =>
        service([process.execPath, ...way, 'serve', file, '--continue', '--port', '0'], folder, env);
      const lockFile = path.join(folder, 'runs/wrapped/run.lock');
      for (const [send, status] of stops) {
        const serving = serve();
        await serving.said('heliotrope join');
        send(serving);
        expect([await serving.ended, existsSync(lockFile)]).toEqual([status, false]);
      }
      const wrong = service([process.execPath, ...way, 'no-such-command'], folder, env);
      expect(await wrong.ended).toBe(2);
    },
  );
});

describe('the image', () => {
  const lines = readFileSync(path.join(ROOT, 'deploy/Dockerfile'), 'utf8').replaceAll('\\\n', '').split('\n');
  const all = (instruction: string): readonly string[] =>
    lines.filter((line) => line.startsWith(`${instruction} `)).map((line) => line.slice(instruction.length + 1));

  it('runs as a non-root user who owns the volumes', () => {
    expect(all('USER')).toEqual(['10001:10001']);
    expect(all('RUN').at(-1)).toMatch(
      /install --directory .*--owner 10001 --group 10001 .*\/data\/runs \/data\/state$/,
    );
    expect(JSON.parse(all('VOLUME')[0]!)).toEqual(['/data/runs', '/data/state']);
    expect(all('ENV')).toEqual(['HELIOTROPE_HOME=/data/state HELIOTROPE_RUNS=/data/runs']);
    // A volume copies the directory's state at the point where it is declared.
    const place = (text: string): number => lines.findIndex((line) => line.startsWith(text));
    expect(place('VOLUME')).toBeGreaterThan(place('USER'));
  });

  it('runs Node as PID 1, with a stop signal and a health check', () => {
    expect((JSON.parse(all('ENTRYPOINT')[0]!) as string[])[0]).toBe('node');
    expect(all('STOPSIGNAL')).toEqual(['SIGTERM']);
    expect(all('HEALTHCHECK')[0]).toContain('/opt/heliotrope/deploy/health.mjs');
  });

  it('is run by Compose as that user, without capabilities and with a read-only file system', () => {
    const { services } = parse(readFileSync(path.join(ROOT, 'deploy/compose.yaml'), 'utf8'), { merge: true }) as {
      services: Record<string, Record<string, unknown>>;
    };
    for (const name of ['coordinator', 'island'])
      expect(services[name]).toMatchObject({
        user: '10001:10001',
        read_only: true,
        cap_drop: ['ALL'],
        security_opt: ['no-new-privileges:true'],
        mem_limit: expect.any(String),
      });
    expect(services.coordinator!.volumes).toEqual(expect.arrayContaining(['runs:/data/runs', 'host:/data/state']));
  });
});
