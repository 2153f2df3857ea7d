// A meter that reads the solar power in watts from a text file, which another program keeps up to date.
//
//   echo 1500 > solar.txt
//   HELIOTROPE_PLUGINS=plugins/file-meter.mjs heliotrope meters check file-meter --set file=solar.txt
//
// In a site file: meters: [{ template: file-meter, file: /run/solar.txt }]
import { readFile } from 'node:fs/promises';

/** @type {import('heliotrope').MeterFactory} */
const fileMeter = ({ file }) => ({
  quantities: ['pv-power'],
  read: async () => ({ 'pv-power': Number.parseFloat(await readFile(String(file), 'utf8')) }),
});

export default { meters: { 'file-meter': fileMeter } };
