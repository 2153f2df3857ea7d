import { readdirSync, readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import path from 'node:path';
import { describe, expect, it } from 'vitest';
import { parse } from 'yaml';
import { findAkashSdk } from '../../scripts/install/akash-sdk.mjs';
import { akashSdl } from '../../src/cli/deploy/akash.ts';
import { BLOCKS_AN_HOUR, groupsOf, sdlSchema } from '../../src/market/core/sdl.ts';

/**
 * Checks the SDLs that we write and read against Akash's own parser. Install it with `node scripts/install/akash-sdk.mjs`.
 * HELIOTROPE_TEST_SDLS may name a folder of further SDLs, such as a clone of akash-network/awesome-akash.
 */

interface Quantity {
  readonly val: Uint8Array | bigint;
}
interface Unit {
  readonly count: number;
  readonly price: { readonly denom: string; readonly amount: string };
  readonly resource: {
    readonly memory: { readonly quantity: Quantity };
    readonly gpu: { readonly units: Quantity; readonly attributes: readonly { readonly key: string }[] };
  };
}
interface Manifest {
  readonly groupSpecs: readonly { readonly resources: readonly Unit[] }[];
  readonly groups: readonly {
    readonly services: readonly {
      readonly expose: readonly { readonly global: boolean }[];
      readonly params?: { readonly storage: readonly { readonly mount: string }[] };
    }[];
  }[];
}
type Generated = { readonly ok: true; readonly value: Manifest } | { readonly ok: false; readonly value: unknown };

const sdk = findAkashSdk();
const generate = (text: string): Generated => createRequire(import.meta.url)(sdk!).generateManifest(parse(text));
const numberOf = ({ val }: Quantity): number => Number(typeof val === 'bigint' ? val : Buffer.from(val).toString());

function manifestOf(text: string): Manifest {
  const generated = generate(text);
  if (!generated.ok) throw new Error(JSON.stringify(generated.value));
  return generated.value;
}

/** Compares our order with the order that Akash would put on its chain. */
function expectSameOrder(text: string): void {
  const [{ count, price, resource }] = manifestOf(text).groupSpecs[0]!.resources as [Unit];
  const { wants, leftOut } = groupsOf(sdlSchema.parse(parse(text)))[0]!;
  const models = wants.acceleratorModels ?? (wants.accelerator === undefined ? [] : [wants.accelerator]);
  // Keys are like vendor/nvidia/model/a100/ram/80Gi.
  const theirModels = resource.gpu.attributes
    .map(({ key }) => key.split('/'))
    .flatMap(([kind, vendor, , model]) => (kind === 'vendor' ? [model === '*' ? vendor : model] : []));
  expect(new Set(models)).toEqual(new Set(theirModels));
  expect(wants.acceleratorCount ?? Math.min(1, models.length)).toBe(numberOf(resource.gpu.units));
  expect(wants.islands).toBe(count);
  expect(1e9 * wants.memoryGB!).toBeCloseTo(numberOf(resource.memory.quantity), -1);
  if (price.denom === 'uact') expect(wants.maxPerHourMicro).toBe(Math.round(Number(price.amount) * BLOCKS_AN_HOUR));
  else expect(leftOut).toContain('pricing in uakt');
}

const sdlOf = (memory: string, gpu: string, pricing = 'big: { denom: uact, amount: 1000 }'): string => `version: "2.0"
services: { trainer: { image: example, expose: [{ port: 80, to: [{ global: true }] }] } }
profiles:
  compute: { big: { resources: { cpu: { units: 4 }, memory: { size: ${memory} }, storage: { size: 1Gi }, gpu: ${gpu} } } }
  placement: { anywhere: { pricing: { ${pricing} } } }
deployment: { trainer: { anywhere: { profile: big, count: 2 } } }
`;
const nvidia = (units: number | string, models: string): string =>
  `{ units: ${units}, attributes: { vendor: { nvidia: ${models} } } }`;

describe.skipIf(sdk === undefined)("Akash's parser", () => {
  it.each([0, 1, 8])('accepts an island of %i GPUs', (gpus) => {
    const island = { name: 'attic', nodes: 1, gpus, cpus: 8, memoryGiB: undefined, script: undefined, arguments: [] };
    const text = akashSdl(island, 'registry.example.org/me/island:1', 3);
    const { expose, params } = manifestOf(text).groups[0]!.services[0]!;
    // Only the Go validator has this rule: chain-sdk, go/manifest/v2beta3/groups.go.
    expect(expose.filter(({ global }) => global)).toHaveLength(1);
    expect(params?.storage.map(({ mount }) => mount)).toEqual(gpus > 1 ? ['/dev/shm'] : undefined);
    expectSameOrder(text);
  });

  it.each([
    sdlOf('256Gi', nvidia(8, '[{ model: a100, ram: 80Gi }, { model: h100 }]')),
    sdlOf('700GB', nvidia('"2"', '[{ model: h100 }]')),
    sdlOf('500mi', nvidia(1, 'null')),
    sdlOf('1.5gb', '{}'),
    sdlOf('1G', '{ units: 0 }', 'trainer: { denom: uact, amount: 7 }, big: { denom: uact, amount: "0.5" }'),
    sdlOf('1G', '{ units: 0 }', 'big: { denom: uakt, amount: 100 }'),
  ])('reads the same machines and price from SDL %#', expectSameOrder);

  it('rejects a price under the name of the service, as we do', () => {
    const text = sdlOf('1G', '{ units: 0 }', 'trainer: { denom: uact, amount: 7 }');
    expect([generate(text).ok, sdlSchema.safeParse(parse(text)).success]).toEqual([false, false]);
  });

  const folder = process.env.HELIOTROPE_TEST_SDLS;
  const files = folder === undefined ? [] : readdirSync(folder, { recursive: true, encoding: 'utf8' });
  it.for(files.filter((file) => /\.ya?ml$/.test(file)))('reads the same from %s', (file, { skip }) => {
    const text = readFileSync(path.join(folder!, file), 'utf8');
    if (!generate(text).ok) skip('Akash rejects it');
    if (groupsOf(sdlSchema.parse(parse(text))).length !== 1) skip('it has several services');
    expectSameOrder(text);
  });
});
