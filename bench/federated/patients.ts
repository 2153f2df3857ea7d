import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { type Random, seededRandom, shuffled } from '../../src/util/random.ts';

const TABLE = path.resolve(import.meta.dirname, '../../data/breast-cancer/patients.csv');

/** Patients per hospital and diagnosis. Sizes and label distributions differ on purpose. */
const HOSPITALS = {
  university: { malignant: 80, benign: 150 },
  screening: { malignant: 12, benign: 150 },
  oncology: { malignant: 95, benign: 12 },
  village: { malignant: 15, benign: 35 },
} as const;

/** Every fifth patient is held out. */
const HELD_OUT = 5;

/** A hospital's training and held-out tables. */
export interface Hospital {
  readonly name: string;
  readonly training: string;
  readonly heldOut: string;
  readonly patients: number;
}

export interface Shared {
  readonly hospitals: readonly Hospital[];
  /** The twenty remaining patients, which the host uses as a sample of the table format. */
  readonly examples: string;
}

/** Randomly partitions the patients among the hospitals. */
export function dealPatients(folder: string, seed: number): Shared {
  const [header, ...rows] = readFileSync(TABLE, 'utf8').trimEnd().split('\n') as [string, ...string[]];
  const random = seededRandom(seed);
  const decks = {
    malignant: deckOf(rows, 'malignant', random),
    benign: deckOf(rows, 'benign', random),
  };
  const write = (name: string, patients: readonly string[]): string => {
    const file = path.join(folder, `${name}.csv`);
    writeFileSync(file, `${[header, ...mixed(patients, random)].join('\n')}\n`);
    return file;
  };
  const hospitals = Object.entries(HOSPITALS).map(([name, { malignant, benign }]) => {
    const patients = [...decks.malignant.splice(0, malignant), ...decks.benign.splice(0, benign)];
    return {
      name,
      training: write(
        name,
        patients.filter((_, i) => i % HELD_OUT !== 0),
      ),
      heldOut: write(
        `${name}-held-out`,
        patients.filter((_, i) => i % HELD_OUT === 0),
      ),
      patients: patients.length,
    };
  });
  return { hospitals, examples: write('examples', [...decks.malignant, ...decks.benign]) };
}

const deckOf = (rows: readonly string[], diagnosis: string, random: Random): string[] =>
  mixed(
    rows.filter((row) => row.endsWith(`,${diagnosis}`)),
    random,
  );

const mixed = (rows: readonly string[], random: Random): string[] =>
  [...shuffled(rows.length, random)].map((index) => rows[index]!);
