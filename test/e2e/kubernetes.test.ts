import { spawnSync } from 'node:child_process';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { request } from 'node:https';
import path from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import { parseAllDocuments } from 'yaml';
import { findKubernetesTools } from '../../scripts/install/kubernetes.mjs';
import { newIdentity } from '../../src/exchange/protocol/identity.ts';
import { signInvitation, writeLink } from '../../src/exchange/protocol/invitation.ts';
import type { Served } from '../../src/host/listener/addresses.ts';
import { invitationOf, type Launched, launch } from '../cli/deploy/installed.ts';
import { ROOT, run, scratch, start, tinyRun } from './command.ts';

/** Checks deploy/kubernetes without a cluster: the manifests match the Kubernetes schemas, and their commands work. */

const FOLDER = path.join(ROOT, 'deploy/kubernetes');
const OVERLAYS = readdirSync(FOLDER, { withFileTypes: true }).flatMap((entry) =>
  entry.isDirectory() && entry.name !== 'base' ? [entry.name] : [],
);
const tools = findKubernetesTools();

interface Probe {
  readonly httpGet: { readonly path: string; readonly scheme: string };
}
interface Container {
  readonly name: string;
  readonly args: readonly string[];
  readonly readinessProbe?: Probe;
  readonly livenessProbe?: Probe;
}
interface Manifest {
  readonly kind: string;
  readonly data?: Readonly<Record<string, string>>;
  readonly spec?: { readonly template?: { readonly spec: { readonly containers: readonly Container[] } } };
}

function rendered(overlay: string): string {
  const [program, ...args] = tools!.render;
  const { status, stdout, stderr } = spawnSync(program!, [...args, path.resolve(FOLDER, overlay)], {
    encoding: 'utf8',
  });
  expect([status, stderr]).toEqual([0, '']);
  return stdout;
}

function validated(manifests: string): { readonly status: number | null; readonly output: string } {
  const file = path.join(scratch(), 'manifests.yaml');
  writeFileSync(file, manifests);
  const [program, ...script] = tools!.validate;
  const { status, stdout, stderr } = spawnSync(program!, [...script, '--strict', file], { encoding: 'utf8' });
  return { status, output: stdout + stderr };
}

const manifestsOf = (overlay: string): readonly Manifest[] =>
  parseAllDocuments(rendered(overlay)).map((document) => document.toJS() as Manifest);
const containerOf = (overlay: string): Container =>
  manifestsOf(overlay).flatMap(({ spec }) => spec?.template?.spec.containers ?? [])[0]!;

/** Sends the probes as a kubelet would and returns the status codes. */
const answersOf = (port: string, probes: readonly Probe[]): Promise<readonly unknown[]> =>
  Promise.all(
    probes.map(({ httpGet }) => {
      expect(httpGet.scheme).toBe('HTTPS');
      return new Promise((resolve, reject) => {
        const asked = request({ host: '127.0.0.1', port, path: httpGet.path, rejectUnauthorized: false });
        asked.on('response', (answer) => resolve(answer.resume().statusCode)).on('error', reject);
        asked.end();
      });
    }),
  );

describe.skipIf(tools === undefined)('the manifests', () => {
  it.each(OVERLAYS)('of %s pass Kubernetes schema validation', (overlay) => {
    const { status, output } = validated(rendered(overlay));
    expect([status, output]).toEqual([0, expect.stringContaining('passed')]);
  });

  it('that `deploy plan` writes have the sizes of the plan, and pass schema validation', async () => {
    const folder = scratch();
    const { stdout } = await run(['plan', '107B', '--islands', '4', '--up', '10Gbit/s', '--json'], folder);
    writeFileSync(path.join(folder, 'plan.json'), stdout);
    const { count, memoryBytes } = JSON.parse(stdout).plan.workers;
    const place = ['--announce', 'train.example.org:443', '--blobs', 's3://large/runs', '--out', 'out'];
    const images = ['--image', 'r.example.org/host:1', '--island-image', 'r.example.org/island:1'];
    expect(await run(['deploy', 'plan', 'plan.json', ...place, ...images], folder)).toMatchObject({ status: 0 });
    const host = rendered(path.join(folder, 'out/host'));
    for (const text of [
      `HELIOTROPE_MERGE_WORKERS: "${count}"`,
      `parallelism: ${count + 1}`,
      `memory: ${Math.ceil(memoryBytes / 2 ** 30)}Gi`,
      'islands: 4',
      'port: 443',
    ])
      expect(host).toContain(text);
    expect(host).not.toMatch(/registry\.example\.org|HELIOTROPE_STORE/);
    const { status, output } = validated(`${host}---\n${readFileSync(path.join(folder, 'out/island-4.yaml'), 'utf8')}`);
    expect([status, output]).toEqual([0, expect.stringContaining('passed')]);
  });

  it.each([
    ['a string in place of a number', /completions: 4/, 'completions: four', /completions/],
    ['an unknown field', /parallelism:/, 'paralelism:', /paralelism/],
  ])('fail validation with %s', (_, right, wrong, message) => {
    const manifests = rendered('islands');
    expect(manifests).toMatch(right);
    const { status, output } = validated(manifests.replace(right, wrong));
    expect([status === 0, output]).toEqual([false, expect.stringMatching(message)]);
  });

  it('start a coordinator that passes its probes', async () => {
    const { args, readinessProbe, livenessProbe } = containerOf('one');
    const folder = scratch();
    // Replace the container's fixed port and data volume with local equivalents.
    const here = args.map((arg) => ({ '7420': '0', '/data/texts': folder })[arg] ?? arg);
    const { data } = manifestsOf('one').find(({ kind }) => kind === 'ConfigMap')!;
    const coordinator = start(here, folder, data);
    await coordinator.said('submit one: heliotrope runs submit');
    const port = /on 0\.0\.0\.0:(\d+)/.exec(coordinator.stderr())![1]!;
    expect(await answersOf(port, [livenessProbe!, readinessProbe!])).toEqual([200, 200]);
    coordinator.child.kill('SIGTERM');
    expect((await coordinator.done).status).toBe(0);
  });

  it("start a relay that is live, but not ready until the run's host responds", async () => {
    const { args, readinessProbe, livenessProbe } = containerOf('relay');
    const invitation = await signInvitation(
      { run: 'far', role: 'island', id: 'one', expiresAt: 2e9, uses: 1 },
      await newIdentity(),
    );
    const link = { addresses: ['127.0.0.1:9'], run: 'far', secure: false, fingerprint: undefined, invitation };
    const here = args.map((arg) => (arg === '7421' ? '0' : arg));
    const folder = scratch();
    const relay = start(here, folder, { HELIOTROPE_INVITATION: writeLink(link) });
    await relay.said('; retrying.');
    const { listens } = JSON.parse(
      readFileSync(path.join(folder, 'home/relays/far-kubernetes/served.json'), 'utf8'),
    ) as Served;
    expect(await answersOf(String(listens.port), [livenessProbe!, readinessProbe!])).toEqual([200, 503]);
    relay.child.kill('SIGTERM');
    await relay.done;
  });

  /** Starts a pod of the Indexed Job, whose hostname is the same in every pod that replaces it. */
  function startPod(overlay: string, volume: string, link: string, more: readonly string[]): Launched {
    const command = ['sh', path.join(ROOT, 'deploy/island-entrypoint.sh'), ...containerOf(overlay).args, ...more];
    return launch(command, { HOSTNAME: 'islands-0', HELIOTROPE_STATE: volume, HELIOTROPE_INVITATION: link });
  }

  it('start an island that rejoins after a restart, and is admitted after it loses its volume', async () => {
    const folder = scratch();
    // The run waits for more islands than ever join, so it cannot end.
    const host = start(['serve', tinyRun(folder, 'pods'), '--port', '0'], folder);
    onTestFinished(() => void host.child.kill('SIGKILL'));
    const link = await invitationOf(host);
    const joined = (): readonly string[] => host.stderr().match(/islands-0-[0-9a-f]{6}(?= is ready)/g) ?? [];
    const [kept, fresh] = [scratch(), scratch()];
    for (const [i, volume] of [kept, kept, fresh].entries()) {
      // Names and keys do not depend on the engine, and the embedded one starts sooner.
      const pod = startPod('islands', volume, link, ['--engine', 'embedded', '--device', 'cpu', '--threads', '1']);
      await expect
        .poll(() => (pod.child.exitCode === null ? joined().length : pod.stderr()), { timeout: 120_000 })
        .toBe(i + 1);
      pod.child.kill('SIGTERM');
      expect(await pod.status).toBe(130);
    }
    const [first, restarted, replaced] = joined();
    expect([restarted === first, replaced === first]).toEqual([true, false]);
  });

  it.each(['islands', 'islands-gpu'])('start %s with valid options', async (overlay) => {
    // The first unknown option is reported.
    const pod = startPod(overlay, scratch(), 'none', ['--no-such-option']);
    expect([await pod.status, pod.stderr()]).toEqual([2, expect.stringContaining('--no-such-option')]);
  });
});
