import { readFileSync } from 'node:fs';
import path from 'node:path';
import { z } from 'zod';
import type { Address } from '../../exchange/net/http-client.ts';
import { orUndefined } from '../../util/attempt.ts';
import { makeFolder, writeFileAtomic } from '../../util/files.ts';
import { readRecord, withFields } from '../../util/json-file.ts';
import { listensSchema, SERVE_AGAIN, type Served } from './addresses.ts';

/** The listening address of the host of a runs directory, for local CLI commands. */
export type HostAddress = Pick<Served, 'listens' | 'secure' | 'certificate' | 'certificateFile' | 'page'>;

export const hostFolder = (runs: string): string => path.join(runs, '.host');

/** @param folder the folder of the host or of its market */
export function writeHostAddress(folder: string, address: HostAddress): void {
  const { listens, secure, certificate, certificateFile, page } = address;
  makeFolder(folder);
  writeFileAtomic(
    path.join(folder, 'address.json'),
    `${JSON.stringify({ listens, secure, certificate, certificateFile, page })}\n`,
  );
}

const addressSchema = withFields<HostAddress>(z.object({ secure: z.boolean(), listens: listensSchema }));

/** Undefined if no host has run here. @throws DamagedFileError */
export const readHostAddress = (folder: string): HostAddress | undefined =>
  readRecord(path.join(folder, 'address.json'), addressSchema, SERVE_AGAIN);

/**
 * The address at which a process on this machine reaches the host. It pins the certificate, because that names only the
 * public address, and its CA may be unknown here.
 */
export function localAddressOf({ listens, secure, certificate, certificateFile }: HostAddress): Address {
  const host = listens.host === '0.0.0.0' ? '127.0.0.1' : listens.host === '::' ? '::1' : listens.host;
  return {
    host,
    port: listens.port,
    secure,
    // Read for each request, since a client may outlast a renewal.
    get certificate(): string | undefined {
      if (certificateFile === undefined) return certificate ?? undefined;
      return orUndefined(() => readFileSync(certificateFile, 'utf8'));
    },
  };
}
