import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { generate } from 'selfsigned';
import { expect, it, onTestFinished, vi } from 'vitest';
import { type Address, requestJson } from '../../../src/exchange/net/http-client.ts';
import { localAddressOf, readHostAddress, writeHostAddress } from '../../../src/host/listener/host-address.ts';
import { HostPort } from '../../../src/host/listener/port.ts';
import { nameMismatchNotice } from '../../../src/host/listener/tls.ts';

const NAME = 'train.example.org';

it('lets local commands reach a host whose certificate is for its public name, also after a renewal', async () => {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-certificate-'));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  const tls = { tlsCert: path.join(folder, 'cert.pem'), tlsKey: path.join(folder, 'key.pem') };
  const ca = await generate([{ name: 'commonName', value: 'School CA' }], {
    extensions: [{ name: 'basicConstraints', cA: true }],
  });
  const issue = async (): Promise<string> => {
    const { cert, private: key } = await generate([{ name: 'commonName', value: NAME }], {
      ca: { key: ca.private, cert: ca.cert },
      extensions: [{ name: 'subjectAltName', altNames: [{ type: 2, value: NAME }] }],
    });
    writeFileSync(tls.tlsCert, `${cert}\n${ca.cert}\n`);
    writeFileSync(tls.tlsKey, key);
    return cert;
  };
  const first = await issue();
  vi.useFakeTimers({ toFake: ['setInterval', 'clearInterval'] });
  onTestFinished(() => void vi.useRealTimers());
  const said: string[] = [];
  const port = await HostPort.open({
    ...{ host: '127.0.0.1', port: 0, announced: [`${NAME}:7420`], origins: [], tls, folder },
    say: (sentence) => said.push(sentence),
    onFault: (error) => said.push(String(error)),
    front: async (_, response) => void response.end('"answered"'),
    absent: () => expect.unreachable(),
  });
  onTestFinished(() => port.close());
  writeHostAddress(folder, port.served('', ''));
  const address = localAddressOf(readHostAddress(folder)!);
  const ask = (at: Address) => requestJson(at, { method: 'GET', at: '/v1/community', alone: true, remedy: '' });

  expect(readHostAddress(folder)!.page).toBe(`https://${NAME}:7420`);
  expect(await ask(address)).toBe('answered');
  await issue();
  vi.advanceTimersByTime(10_000);
  expect(said).toEqual([expect.stringContaining('was renewed')]);
  expect(await ask(address)).toBe('answered');
  await expect(ask({ ...address, certificate: first })).rejects.toThrow(/certificate/);
  expect(nameMismatchNotice(first, ['192.0.2.7:7420'])).toContain(`192.0.2.7, but the certificate is for ${NAME}`);
});
