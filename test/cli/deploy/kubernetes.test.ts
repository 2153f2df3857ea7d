import { readFileSync } from 'node:fs';
import path from 'node:path';
import { Ajv } from 'ajv';
import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { parseAllDocuments } from 'yaml';
import type { DeployedIsland } from '../../../src/cli/deploy/island.ts';
import {
  asYaml,
  type ClusterTarget,
  job,
  jobSet,
  type Manifest,
  trainJob,
} from '../../../src/cli/deploy/kubernetes.ts';
import { ISLAND, islands, names } from './islands.ts';
import { asRank, home, started } from './started.ts';

/** Kubernetes API schemas; see test/fixtures/kubernetes. */
const SCHEMAS = path.resolve(import.meta.dirname, '../../fixtures/kubernetes/schemas.json');
const ajv = new Ajv({ strict: false }).addSchema(JSON.parse(readFileSync(SCHEMAS, 'utf8')), 'kubernetes');

const PLACE: ClusterTarget = { image: 'registry.example.org/me/island:1', namespace: undefined, claim: undefined };
const KINDS = [
  ['Job', job],
  ['JobSet', jobSet],
  ['TrainJob', trainJob],
] as const;
const places: fc.Arbitrary<ClusterTarget> = fc.record({
  image: fc.constant(PLACE.image),
  namespace: fc.option(fc.constantFrom('default', 'ml-team'), { nil: undefined }),
  claim: fc.option(fc.constantFrom('keys', 'a.b'), { nil: undefined }),
});

type Read = Readonly<Record<string, unknown>> & { readonly kind: string };

/** Round-trips the manifests through YAML, as the cluster would read them. */
const read = (manifests: readonly Manifest[]): readonly Read[] =>
  parseAllDocuments(asYaml(manifests)).map((each) => each.toJS() as Read);

/** The schema errors of a manifest; '' if it is valid. */
function schemaErrors(manifest: Read): string {
  const accepts = ajv.getSchema(`kubernetes#/$defs/${manifest.kind}`)!;
  return accepts(manifest) ? '' : ajv.errorsText(accepts.errors);
}

/** Returns every value of this key, at any depth. */
function all(tree: unknown, key: string): readonly unknown[] {
  if (tree === null || typeof tree !== 'object') return [];
  return Object.entries(tree).flatMap(([name, value]) => [...(name === key ? [value] : []), ...all(value, key)]);
}

interface Variable {
  readonly name: string;
  readonly value?: string;
}

/** Runs the container's command. The kubelet replaces `$(NAME)` where the container has such a variable, and `$$` by `$`. */
function run(manifest: Read, index: number) {
  const [env, command] = [
    all(manifest, 'env')[0] as readonly Variable[],
    all(manifest, 'command')[0] as readonly string[],
  ];
  const variables = new Map(env.map(({ name, value }) => [name, value ?? 'its link']));
  const expanded = command.map((text) =>
    text.replace(/\$(?:\$|\(([^)]*)\))/g, (whole, name?: string) =>
      name === undefined ? '$' : (variables.get(name) ?? whole),
    ),
  );
  const HELIOTROPE_STATE = path.join(home(), 'state');
  return started(expanded, { ...Object.fromEntries(variables), HELIOTROPE_STATE, JOB_COMPLETION_INDEX: String(index) });
}

describe.each(KINDS)('a %s', (kind, made) => {
  it('is valid for any options', async () => {
    await fc.assert(
      fc.property(islands, places, (island, place) => {
        expect(read(made(island, place)).map(schemaErrors).join('')).toBe('');
      }),
    );
  });

  it('passes arguments to the script unchanged', async () => {
    await fc.assert(
      fc.property(islands, (island: DeployedIsland) => {
        const { status, words } = run(read(made(island, PLACE)).at(-1)!, 0);
        const last = words.slice(words.length - island.arguments.length);
        expect([status, last.map(asRank)]).toEqual([0, island.arguments]);
      }),
      { numRuns: 20 },
    );
  });

  it('uses its first pod for the rendezvous', () => {
    const manifest = read(made(ISLAND, PLACE)).at(-1)!;
    const first = kind === 'Job' ? 'attic-0.attic' : 'attic-node-0-0.attic';
    expect(run(manifest, 0).words).toEqual(
      expect.arrayContaining([`--rdzv-endpoint=${first}:29500`, '--rdzv-conf=is_host=1']),
    );
    expect(run(manifest, 1).words).toContain('--rdzv-conf=is_host=0');
  });

  it('reads the invitation only from a Secret, and stores its key in the volume claim if one is given', () => {
    const [manifest] = read(made({ ...ISLAND, nodes: 1 }, { ...PLACE, claim: 'keys' }));
    expect(all(manifest, 'secretKeyRef')).toEqual([{ name: 'attic-invitation', key: 'link' }]);
    expect(all(manifest, 'persistentVolumeClaim')).toEqual([{ claimName: 'keys' }]);
  });

  it('fails validation with a misspelled or misplaced field', () => {
    const text = JSON.stringify(read(made(ISLAND, PLACE)).at(-1));
    const refused = (wrong: string): string => schemaErrors(JSON.parse(text.replace('"image":', wrong)) as Read);
    expect(refused('"imaeg":')).toContain('must NOT have additional properties');
    expect(refused('"backoffLimit":1,"image":')).toContain('must NOT have additional properties');
  });
});

it('the Service of a Job selects its pods', () => {
  const [service, work] = read(job(ISLAND, PLACE));
  const pods = (all(work, 'template')[0] as { readonly metadata: { readonly labels: unknown } }).metadata;
  expect(all(service, 'selector')).toEqual([pods.labels]);
  expect([all(service, 'name')[0], all(work, 'subdomain')]).toEqual(['attic', ['attic']]);
});

it('the user and volume path of the image match the manifest', () => {
  const image = readFileSync(path.resolve(import.meta.dirname, '../../../deploy/Dockerfile.torch'), 'utf8');
  const manifest = read(jobSet(ISLAND, PLACE))[0];
  const [group, mounts] = [all(manifest, 'fsGroup')[0], all(manifest, 'volumeMounts')[0]];
  expect(image).toMatch(new RegExp(`^USER ${group}:${group}$`, 'm'));
  expect(mounts).toContainEqual({ name: 'state', mountPath: /^VOLUME \["(.*)"\]$/m.exec(image)![1] });
});

it('names remain valid DNS labels with the suffixes that Kubernetes adds for a pod', async () => {
  await fc.assert(
    fc.property(names, (name) => {
      expect(`${name}-node-0-999-abcde`).toMatch(/^[a-z][a-z0-9-]{0,61}[a-z0-9]$/);
    }),
  );
});
