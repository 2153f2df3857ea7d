/**
 * Runs the main commands once, as a user does, on any system. The workflow runs it on Windows and macOS, and
 * test/real/windows.test.ts under Wine. It connects only to this machine.
 *
 * Usage: node scripts/test/smoke.mjs [--service]
 *
 * --service   also install, run and remove the real service. It replaces one that is installed: for CI machines only.
 */
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';

const ROOT = path.resolve(import.meta.dirname, '../..');
const TIMEOUT_MS = 300_000;
// Spaces, shell characters and letters outside every single code page, as in a user's home folder.
const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope Zoë & 太陽 '));
const env = { ...process.env, HELIOTROPE_HOME: path.join(folder, 'state'), NO_COLOR: '1', npm_lifecycle_event: '' };
const running = new Set();

function start(...args) {
  const child = spawn(process.execPath, [path.join(ROOT, 'bin/heliotrope.mjs'), ...args], { cwd: folder, env });
  const command = { child, stdout: '', stderr: '', status: undefined };
  running.add(command);
  for (const name of ['stdout', 'stderr'])
    child[name].setEncoding('utf8').on('data', (text) => {
      command[name] += text;
    });
  child.on('close', (status, signal) => {
    command.status = status ?? signal;
  });
  return command;
}

async function until(description, isDone) {
  const deadlineMs = performance.now() + TIMEOUT_MS;
  while (!isDone()) {
    assert(performance.now() < deadlineMs, `timeout: ${description}`);
    await sleep(100);
  }
}

/** Waits for a pattern in a command's output. @returns the first group */
async function said(command, pattern) {
  const match = () => pattern.exec(command.stdout + command.stderr);
  await until(pattern, () => match() !== null || command.status !== undefined);
  assert(match() !== null, `the command ended without ${pattern}`);
  return match()[1];
}

async function ended(command, status = 0) {
  await until('the command ends', () => command.status !== undefined);
  assert.equal(command.status, status);
  return command.stdout;
}

/** Stops a command that was started with `--exit-on-stdin-close`. */
function stop(command) {
  command.child.stdin.end();
  return ended(command, 130);
}

const run = (...args) => ended(start(...args));
const summaryOf = (name) => JSON.parse(readFileSync(path.join(folder, 'runs', name, 'summary.json'), 'utf8'));

function eventsOf(name) {
  const file = path.join(folder, 'runs', name, 'events.log');
  return existsSync(file) ? readFileSync(file, 'utf8') : '';
}

const logged = (name, text, from = 0) => until(text, () => eventsOf(name).includes(text, from));

function runFile(name, steps) {
  const settings = {
    data: 'texts/*.txt',
    model: { layers: 1, width: 32, heads: 2 },
    tokenizer: { vocabularySize: 300 },
    inner: { rate: 0.03 },
    context: 64,
    batch: 4,
    islands: 1,
    outer: { innerSteps: 10 },
    stop: { steps },
    evaluation: { tokens: 1024 },
  };
  writeFileSync(path.join(folder, `${name}.yaml`), JSON.stringify(settings));
  return `${name}.yaml`;
}

/** Hosts a run that lasts until the host's stdin is closed. */
async function host(name) {
  const serve = start('serve', runFile(name, 1e7), '--port', '0', '--no-lan', '--exit-on-stdin-close');
  // Command Prompt has no single quotes.
  const quote = process.platform === 'win32' ? '"' : "'";
  return { serve, link: await said(serve, new RegExp(`heliotrope join ${quote}(http[^'"]+)${quote}`)) };
}

const STEPS = {
  async '--version and doctor'() {
    assert.match(await run('--version'), /^\d+\.\d+\.\d+/);
    assert.match(await run('doctor'), /ONNX Runtime/);
  },

  async 'train, and sample from the latest run'() {
    await run('train', runFile('tiny', 40), '--device', 'cpu');
    const { status, validationLoss } = summaryOf('tiny');
    assert.equal(status, 'finished');
    // Guessing uniformly gives ln 300 = 5.7.
    assert(validationLoss.after < 5, `the loss is ${validationLoss.after}`);
    assert.notEqual(await run('sample', 'latest', '--tokens', '8'), '');
  },

  async 'serve a run of the same name, join it, stop both gracefully and resume'() {
    const { serve, link } = await host('tiny');
    assert.equal(summaryOf('tiny-1').status, 'finished');
    const join = () =>
      start('join', link, '--name', 'attic', '--device', 'cpu', '--threads', '1', '--exit-on-stdin-close');
    const first = join();
    await logged('tiny', 'merged at step');
    await stop(serve);
    await ended(first);
    const logLength = eventsOf('tiny').length;
    const [resumed, second] = [start('serve', '--resume', 'tiny', '--no-lan', '--exit-on-stdin-close'), join()];
    await logged('tiny', 'merged at step', logLength);
    assert.match(eventsOf('tiny'), /attic restored checkpoint/);
    await stop(second);
    await logged('tiny', 'stopped by its owner', logLength);
    await stop(resumed);
  },

  async 'export and import a run'() {
    await run('runs', 'export', 'tiny-1', '--out', 'tiny.tar');
    await run('runs', 'import', 'tiny.tar');
  },
};

async function service() {
  const { serve, link } = await host('served');
  const site = path.join(env.HELIOTROPE_HOME, 'site');
  mkdirSync(site, { recursive: true });
  writeFileSync(
    path.join(site, 'site.yaml'),
    'name: home\nlocation: { latitudeDeg: 48, longitudeDeg: 8 }\npolicy: { mode: always }\n',
  );
  try {
    assert.match(await run('provide', link, '--install'), /Installed as a service/);
    await logged('served', 'merged at step');
  } finally {
    await run('provide', '--uninstall');
  }
  await logged('served', 'stopped by its owner');
  assert(!existsSync(site));
  await stop(serve);
}

mkdirSync(path.join(folder, 'texts'));
const novel = readFileSync(path.join(ROOT, 'data/austen/persuasion.txt'), 'utf8');
writeFileSync(path.join(folder, 'texts/persuasion.txt'), novel.slice(0, 60_000));
const steps = { ...STEPS, ...(process.argv.includes('--service') ? { 'run an island as a service': service } : {}) };
try {
  for (const [title, step] of Object.entries(steps)) {
    await step();
    running.clear();
    console.log(`ok: ${title}`);
  }
  rmSync(folder, { recursive: true, maxRetries: 6 });
} catch (error) {
  for (const { child, stdout, stderr } of running) {
    child.kill('SIGKILL');
    console.log(`\n$ heliotrope ${child.spawnargs.slice(2).join(' ')}\n${(stdout + stderr).slice(-4_000)}`);
  }
  console.log(`\nfailed in ${folder}: ${error.stack}`);
  process.exit(1);
}
