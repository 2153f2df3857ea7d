/**
 * Finds the servers for the meter tests: mosquitto (MQTT) and upsd with its dummy driver (Network UPS Tools). Offers to
 * install missing Debian packages.
 *
 * Usage: node scripts/install/meter-servers.mjs     exit status 0 if both are available, otherwise 1
 */
import { existsSync } from 'node:fs';
import path from 'node:path';
import { installPackage } from './debian.mjs';

const folders = [...(process.env.PATH ?? '').split(path.delimiter), '/usr/sbin', '/sbin', '/usr/local/sbin'];
const drivers = ['/lib/nut', '/usr/lib/nut', '/usr/local/ups/bin'];
const program = (name, where) => where.map((folder) => path.join(folder, name)).find((file) => existsSync(file));

export const findMosquitto = () => program('mosquitto', folders);

/** `upsd`, and the driver that simulates a UPS from a file. */
export function findNut() {
  // Debian's /usr/sbin/upsd is a wrapper that does nothing until /etc/nut is configured. The binary is next to the
  // drivers.
  const upsd = program('upsd', [...drivers, ...folders]);
  const driver = program('dummy-ups', drivers);
  return upsd === undefined || driver === undefined ? undefined : { upsd, driver };
}

if (import.meta.main ?? process.argv[1] === import.meta.filename) {
  if (findMosquitto() === undefined) installPackage('mosquitto', 'the tests of meters');
  if (findNut() === undefined) installPackage('nut-server', 'the tests of meters');
  const mosquitto = findMosquitto();
  const nut = findNut();
  process.stdout.write(
    `${mosquitto === undefined ? 'No mosquitto: tests of MQTT meters are skipped.' : `mosquitto: ${mosquitto}`}\n`,
  );
  process.stdout.write(`${nut === undefined ? 'No upsd: tests of NUT are skipped.' : `upsd: ${nut.upsd}`}\n`);
  process.exitCode = mosquitto === undefined || nut === undefined ? 1 : 0;
}
