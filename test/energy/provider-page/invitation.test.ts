import path from 'node:path';
import { expect, it, onTestFinished, vi } from 'vitest';
import type { Invited } from '../../../src/api/schemas/community.ts';
import type { InvitedMachine, MachineList } from '../../../src/api/schemas/machines.ts';
import { enrollHome } from '../../../src/energy/provider-page/invitation.ts';
import { checkedRequest } from '../../../src/energy/provider-page/joined-work.ts';
import { withoutTerminalAdvice } from '../../../src/energy/provider-page/page-text.ts';
import { machineCodeIn } from '../../../src/market/agents/machine-link.ts';
import type { HelioError } from '../../../src/util/errors.ts';
import { startCommunity } from '../../host/community/server.ts';

const ADDRESS = `https://train.example.org:7420/#fingerprint=${'0a'.repeat(32)}`;
const LINKS = {
  market: `${ADDRESS}&machine=${'Ab_-'.repeat(8)}`,
  run: `https://train.example.org:7420/join/novel#at=10.0.0.2%3A7420&invitation=eyJy.${'x-'.repeat(43)}`,
};
const read = (link: string) => checkedRequest({ link, mayInstallPyTorch: false });

it.each<[string, (link: string) => string]>([
  ['spaces and quotes', (link) => `  „${link}“ `],
  ['a command', (link) => `heliotrope provide --market "${link}" --price 1`],
  ['a message with another link', (link) => `See https://example.org/about, then open ${link} today.`],
  ['a wrapped and quoted mail', (link) => `> ${link.replace(/.{40}/g, '$&\r\n> ')}\r\n> Thanks`],
  ['a text that was pasted twice', (link) => link + link],
  ['a text that begins with a part of it', (link) => link.slice(0, 60) + link],
  ['HTML with a zero-width space', (link) => link.replace('&', '\u200b&amp;')],
])('finds an invitation and its kind in %s', (_, around) => {
  for (const [kind, link] of Object.entries(LINKS)) expect(read(around(link))).toMatchObject({ kind, link });
});

it("finds an invitation in a mail filter's redirect, and keeps only the address of a sign-in link", () => {
  expect(read(`https://filter.example/?url=${encodeURIComponent(LINKS.market)}&data=1`).link).toBe(LINKS.market);
  expect(read(ADDRESS.replace('#', '#open=secret&')).link).toBe(ADDRESS);
  expect(() => read('Ab_-'.repeat(8))).toThrow('This is not an invitation');
});

it('does not choose between different invitations', () => {
  for (const other of [`${ADDRESS}&machine=${'c'.repeat(32)}`, LINKS.run])
    expect(() => read(`${LINKS.market}\n${other}`)).toThrow('more than one invitation');
});

it('uses an invitation only when a home joins, and explains each refusal', async () => {
  const server = await startCommunity({ providers: 'approved' });
  onTestFinished(() => server.close());
  const invite = async (): Promise<string> =>
    (await server.operator.ask<InvitedMachine>('POST', '/v1/operator/machine-invitations', { name: 'PC' })).link;
  const stateOf = async (link: string): Promise<string> => {
    const request = { method: 'POST', headers: { 'content-type': 'application/json' } };
    const body = JSON.stringify({ code: machineCodeIn(link) });
    return (
      (await (await fetch(`${server.url}/v1/market/invitation`, { ...request, body })).json()) as { state: string }
    ).state;
  };
  const join = (home: string, text: string): Promise<string> =>
    enrollHome(read(text).link, path.join(server.folder, home, 'site')).then(
      () => 'joined',
      ({ what, remedy }: HelioError) => `${what} ${remedy}`,
    );
  const [link, late] = [await invite(), await invite()];
  const wrong = link.replace(/machine=.*/, `machine=${'A'.repeat(32)}`);
  expect([await stateOf(link), await stateOf(link), await stateOf(wrong)]).toEqual(['valid', 'valid', 'unknown']);
  expect([await join('a', link), await join('a', link), await stateOf(link)]).toEqual(['joined', 'joined', 'used']);
  const { machines } = await server.operator.ask<MachineList>('GET', '/v1/operator/machines');
  expect(machines).toMatchObject([{ name: 'PC', state: 'approved' }]);

  expect(await join('b', link)).toBe(
    'This invitation has already been used or revoked. Ask the person who invited you for a new invitation.',
  );
  expect(await join('b', wrong)).toMatch(/^The server does not know this invitation/);
  expect(await join('b', late.slice(0, -1))).toMatch(/^This invitation is incomplete/);
  expect(await join('b', `${server.url}/admin/machines`)).toMatch(/is not an invitation of a community/);
  expect(await join('b', (await server.operator.ask<Invited>('POST', '/v1/tenants', { name: 'bob' })).link)).toBe(
    'joined',
  );
  await server.restart(async () => expect(await join('b', late)).toMatch(/^The server at \S+ does not answer/));
  vi.useFakeTimers({ toFake: ['Date'], now: Date.now() + 8 * 86_400_000, shouldAdvanceTime: true });
  onTestFinished(() => void vi.useRealTimers());
  expect([await stateOf(late), await join('b', late)]).toEqual([
    'expired',
    expect.stringMatching(/^This invitation has expired/),
  ]);
});

it.each([
  [
    'no bids from this machine; to change that, run `heliotrope pytorch install` and restart',
    'no bids from this machine.',
  ],
  ['training continues for 60 s. Press Ctrl-C again to stop now', 'training continues for 60 s.'],
  ['Omit --device to use the fastest. Free 1.5 GB; then restart Heliotrope.', 'Free 1.5 GB; then restart Heliotrope.'],
])('leaves the advice for a terminal out of "%s"', (message, shown) => {
  expect(withoutTerminalAdvice(message)).toBe(shown);
});
