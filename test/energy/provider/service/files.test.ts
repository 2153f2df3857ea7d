/** The generated service files, read by Python's plist and XML parsers and by a POSIX shell. */
import { execFileSync } from 'node:child_process';
import path from 'node:path';
import { describe, expect, it } from 'vitest';
import { SYSTEM_PYTHON } from '../../../../scripts/install/python.mjs';
import { type ServiceFile, type ServiceInput, serviceFor } from '../../../../src/energy/provider/service.ts';
import { serviceEnvironment } from '../../../../src/energy/provider/setup/service-environment.ts';
import { parseSite } from '../../../../src/energy/site/site-file.ts';

const LINK = 'https://host:7420/join#fingerprint=ab&invitation=secret';
const INPUT = {
  program: ['/usr/bin/node', 'main.js'],
  name: 'home',
  siteFile: '/state/site.yaml',
  folder: '/Users/Zoë & 太陽/site',
  home: '/Users/zoe',
  user: 'zoe',
  link: LINK,
  joinArguments: ['--device', 'cpu'],
  environment: { HELIOTROPE_PYTHON: '/it\'s $HOME/`a` "b"\\/python' },
  noticeS: 60,
};

const filesOf = (input: Partial<ServiceInput> & Pick<ServiceInput, 'platform'>) =>
  serviceFor({ ...INPUT, ...input })!.files;

function parsed(script: string, { content, encoding }: ServiceFile): Record<string, unknown> {
  const input = Buffer.from(content, encoding);
  return JSON.parse(execFileSync(SYSTEM_PYTHON, ['-c', `import json,sys;${script}`], { input, encoding: 'utf8' }));
}

it('systemd waits for the notice period of a lease, and reads the variables unchanged', () => {
  const [variables, unit] = filesOf({ platform: 'linux' });
  expect(unit!.content).toContain('TimeoutStopSec=90\n');
  expect(unit!.content).toContain('"--site" "/state/site.yaml" "--device" "cpu"\n');
  // systemd.exec(5) defines the quoting of an EnvironmentFile as that of a POSIX shell.
  const script = `${variables!.content}printf '%s\\n' "$HELIOTROPE_PYTHON" "$HELIOTROPE_INVITATION"`;
  expect(execFileSync('sh', ['-c', script], { encoding: 'utf8' })).toBe(
    `${INPUT.environment.HELIOTROPE_PYTHON}\n${LINK}\n`,
  );
});

it('launchd gets an unthrottled agent, and a daemon that runs as the user', () => {
  const [command, ...lists] = filesOf({ platform: 'darwin' });
  const [agent, daemon] = lists.map((file) =>
    parsed('import plistlib;print(json.dumps(plistlib.loads(sys.stdin.buffer.read())))', file),
  );
  expect(agent).toMatchObject({
    ProcessType: 'Interactive',
    ExitTimeOut: 90,
    KeepAlive: { PathState: { [command!.file]: true } },
    ProgramArguments: ['/usr/bin/node', expect.any(String), expect.stringMatching(/supervisor-process/), INPUT.folder],
  });
  expect(daemon).toEqual({ ...agent, Label: 'org.heliotrope.home.boot', UserName: 'zoe' });
  // Every user can read /Library/LaunchDaemons.
  expect(JSON.stringify(daemon)).not.toContain('secret');
});

it('Task Scheduler gets a task for this user’s logon and one for boot', () => {
  const folder = 'C:\\Users\\Zoë & 太陽\\site';
  const program = ['C:\\Program Files\\nodejs\\node.exe', 'main.js'];
  const [command, ...tasks] = filesOf({ platform: 'win32', folder, program, user: 'PC\\Zoë' });
  const leaves =
    'import xml.etree.ElementTree as x;n=lambda e:e.tag.split("}")[1];' +
    'print(json.dumps({n(p)+"."+n(c):c.text for p in x.fromstring(sys.stdin.buffer.read()).iter() for c in p}))';
  const [logon, boot] = tasks.map((file) => parsed(leaves, file));
  expect([...Buffer.from(tasks[0]!.content, tasks[0]!.encoding).subarray(0, 4)]).toEqual([0xff, 0xfe, 0x3c, 0]);
  expect(logon).toMatchObject({
    'LogonTrigger.UserId': 'PC\\Zoë',
    'Principal.UserId': 'PC\\Zoë',
    'Principal.LogonType': 'InteractiveToken',
    'Exec.Arguments': expect.stringMatching(/^--headless "C:\\Program Files.* "C:\\Users\\Zoë & 太陽\\site"$/),
  });
  expect(boot).toMatchObject({
    'Triggers.BootTrigger': null,
    'Principal.LogonType': 'S4U',
    'Exec.Command': `"${program[0]}"`,
  });
  expect(JSON.parse(command!.content)).toEqual({
    command: [
      ...program,
      'join',
      '--name',
      'home',
      '--site',
      '/state/site.yaml',
      '--device',
      'cpu',
      '--exit-on-stdin-close',
    ],
    environment: { ...INPUT.environment, HELIOTROPE_INVITATION: LINK },
    stopTimeoutS: 90,
  });
});

describe('the service’s environment', () => {
  const site = parseSite('location: { latitudeDeg: 48, longitudeDeg: 8 }\npolicy: { mode: always }', 'site.yaml');

  it('keeps settings, with absolute paths, and nothing else', () => {
    const unchanged = { https_proxy: 'http://proxy:3128', CUDA_VISIBLE_DEVICES: '', HELIOTROPE_PYTHON: 'python3' };
    const dropped = { AWS_SECRET_ACCESS_KEY: 'a', HELIOTROPE_TOKEN: 'b', HELIOTROPE_INVITATION: 'c', DISPLAY: ':0' };
    expect(serviceEnvironment({ ...unchanged, ...dropped, HELIOTROPE_PLUGINS: 'a.mjs:/b.mjs' }, site)).toEqual({
      ...unchanged,
      HELIOTROPE_PLUGINS: `${path.resolve('a.mjs')}:/b.mjs`,
    });
  });

  it('keeps a variable that the site file names', () => {
    const named = { ...site, gridOperator: { clientSecret: { env: 'UTILITY' } } } as unknown as typeof site;
    expect(serviceEnvironment({ UTILITY: 'key', OTHER: 'x' }, named)).toEqual({ UTILITY: 'key' });
  });
});
