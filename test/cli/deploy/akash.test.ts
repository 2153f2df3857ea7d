import { readFileSync } from 'node:fs';
import path from 'node:path';
import { Ajv } from 'ajv';
import { expect, it } from 'vitest';
import { parse } from 'yaml';
import { akashSdl } from '../../../src/cli/deploy/akash.ts';
import type { DeployedIsland } from '../../../src/cli/deploy/island.ts';

const schema = parse(readFileSync(path.join(import.meta.dirname, '../../fixtures/akash/sdl-schema.yaml'), 'utf8'));
const isSdl = new Ajv({ strict: false, allErrors: true }).compile(schema);
const island: DeployedIsland = {
  name: 'attic',
  nodes: 1,
  gpus: 2,
  cpus: 8,
  memoryGiB: undefined,
  script: undefined,
  arguments: [],
};

it.each([0, 2])('the SDL for an island with %i GPUs matches the Akash schema', (gpus) => {
  const sdl = parse(akashSdl({ ...island, gpus }, 'registry.example.org/me/island:1', 2.95));
  expect(isSdl(sdl), JSON.stringify(isSdl.errors)).toBe(true);
  // 2.95 ACT per hour, converted to a price per block.
  expect(sdl.profiles.placement.anywhere.pricing.attic).toEqual({ denom: 'uact', amount: 5_000 });
  expect(sdl.services.attic.env[0]).toBe('HELIOTROPE_INVITATION=');
  expect(sdl.services.attic.args[0]).toContain(`--engine pytorch --device ${gpus === 0 ? 'cpu' : 'cuda'}`);
});

// The rule is in chain-sdk, go/manifest/v2beta3/groups.go; the JSON Schema does not have it.
it.each([0, 1, 8])('an island of %i GPUs exposes a global port, and several GPUs get /dev/shm', (gpus) => {
  const { services, profiles } = parse(akashSdl({ ...island, gpus }, 'registry.example.org/me/island:1', 3));
  expect(services.attic.expose).toEqual([{ port: 9, to: [{ global: true }] }]);
  const shared = { name: 'shm', size: '8192Mi', attributes: { class: 'ram', persistent: false } };
  expect(profiles.compute.attic.resources.storage.slice(1)).toEqual(gpus > 1 ? [shared] : []);
  expect(services.attic.params).toEqual(gpus > 1 ? { storage: { shm: { mount: '/dev/shm' } } } : undefined);
});

it.each([
  [{ gpus: 25 }, 3, '--gpus is 25, and Akash accepts at most 24'],
  [{ cpus: 385 }, 3, '--cpus is 385'],
  [{ memoryGiB: 2_049 }, 3, '--memory is 2049'],
  [{}, 6_000, '--max-price is 6000, and Akash accepts at most 5900'],
])('refuses %o at %d ACT, which the chain would reject', (more, perHour, why) => {
  expect(() => akashSdl({ ...island, ...more }, 'image', perHour)).toThrow(why);
});
