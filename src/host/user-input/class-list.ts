/** Reads a list of people as spreadsheets and school systems save it. `import-plan.ts` matches them with accounts. */
import { displayNameSchema, emailSchema, tenantNameSchema } from '../../api/schemas/community.ts';
import { MAX_CLASS_LIST_BYTES, MAX_PEOPLE } from '../../api/schemas/people-text.ts';
import { MICRO } from '../../market/core/ledger/money.ts';
import { type Cell, isMissingNumber } from '../../util/formats/cells.ts';
import { parseNumbers, symbolOf } from '../../util/formats/numbers.ts';
import { counted, quoted, type Source, unreadable } from '../../util/formats/problems.ts';
import { columnCells, type RawTable } from '../../util/formats/raw-table.ts';
import { parseTableBytes } from '../../util/formats/table-file.ts';
import { binaryFormatOf, decodeText } from '../../util/formats/text-encoding.ts';

export interface ListedPerson {
  readonly line: number;
  /** A row has at least one of `displayName`, `account` and `email`, or else an `error`. */
  readonly displayName: string | undefined;
  readonly account: string | undefined;
  readonly email: string | undefined;
  readonly group: string | undefined;
  readonly creditsMicro: number | undefined;
  readonly error: string | undefined;
}

export interface ClassList {
  readonly people: readonly ListedPerson[];
  readonly notices: readonly string[];
}

/** Headings in lower case, without accents, spaces and punctuation. */
const HEADINGS = {
  displayName: /^(?:(?:display|full|student|pupil)s?name|anzeigename|nomcomplet|nombrecompleto)$/,
  name: /^(?:names?|students?|pupils?|person|schuler(?:in)?|nom|eleve|nombre|alumno|naam|nome)$/,
  firstName: /^(?:(?:student)?(?:first|given|fore)names?|first|vorname|prenom|voornaam)$/,
  lastName:
    /^(?:(?:student)?(?:last|family|sur)name|last|nachname|familienname|nomdefamille|apellidos?|achternaam|cognome)$/,
  account: /^(?:(?:account|user|login|benutzer)(?:name)?|tenant|identifiant|usuario)$/,
  email: /^(?:(?:student|adresse)?e?mail(?:address|adresse)?|courriel|correo(?:electronico)?)$/,
  group: /^(?:group|class|form|section|klasse|gruppe|classe|groupe|clase|grupo|klas)$/,
  credits: /^(?:(?:starting)?credits?|guthaben|creditos)$/,
} as const;
type Field = keyof typeof HEADINGS;
type Columns = Partial<Record<Field, number>>;

const source: Source = { name: 'The class list', code: 'HELIO-1002' };
const MAX_UNPACKED_BYTES = 10 * MAX_CLASS_LIST_BYTES;
/** Room for the largest list with 500 columns. */
const MAX_CELLS = 500 * MAX_PEOPLE;
const MAX_TITLE_LINES = 60;
const MAX_CREDITS = 1e6;

function fieldOf(heading: Cell): Field | undefined {
  const plain = String(heading)
    .normalize('NFKD')
    .toLowerCase()
    .replace(/[([].{0,40}[)\]]|[^a-z0-9]/g, '');
  return (Object.keys(HEADINGS) as Field[]).find((field) => HEADINGS[field].test(plain));
}

const namesPerson = (heading: Cell): boolean => ![undefined, 'group', 'credits'].includes(fieldOf(heading));

/** The row with the most known headings. A table of words alone gives the table reader no other sign of its header. */
function headerAmong(rows: readonly (readonly Cell[])[]): readonly string[] | undefined {
  const score = (cells: readonly Cell[]): number => cells.filter(fieldOf).length;
  const candidates = rows.slice(0, MAX_TITLE_LINES).filter((cells) => cells.some(namesPerson));
  return candidates.toSorted((a, b) => score(b) - score(a))[0]?.map(String);
}

async function readTable(bytes: Uint8Array): Promise<RawTable> {
  const optionsFor = (header: readonly string[] | undefined) => ({
    source,
    expected: header?.filter(fieldOf),
    hasHeader: header !== undefined,
    isSparse: true,
    maxCells: MAX_CELLS,
  });
  if (binaryFormatOf(bytes) === 'ZIP') {
    const { parseWorkbook } = await import('../../util/formats/workbook.ts');
    const { preamble, rows } = await parseWorkbook(bytes, optionsFor(undefined), MAX_UNPACKED_BYTES);
    const header = headerAmong([...preamble, ...rows].map(({ cells }) => cells));
    return parseWorkbook(bytes, optionsFor(header), MAX_UNPACKED_BYTES);
  }
  const lines = decodeText(bytes, source)
    .text.replace(/"[^"]*"/g, (cell) => cell.slice(1, -1).replace(/[,;\t|\r\n]/g, ' '))
    .split(/\r\n?|\n/, MAX_TITLE_LINES)
    .map((line) => line.split(/[,;\t|]/).map((cell) => cell.trim()));
  const header = headerAmong(lines);
  // In a single column, the spaces and commas of "Doe, Jane" separate nothing.
  const isOneColumn = (header === undefined ? lines : [header]).every((cells) => cells.length === 1);
  return parseTableBytes(bytes, {
    ...optionsFor(header),
    separator: isOneColumn ? '\t' : undefined,
    maxBytes: MAX_UNPACKED_BYTES,
  });
}

function columnsOf(table: RawTable): Columns {
  const { header, rows } = table;
  if (!header.some(namesPerson)) {
    if (header.length === 1) return { name: 0 };
    throw unreadable(
      source,
      `no column has a heading for names (the table begins with ${(rows[0]?.cells ?? header).slice(0, 6).map(quoted).join(', ')})`,
      'Give it a first row with Name, or with First name and Last name. Group, Email, Account and Credits are optional.',
    );
  }
  const columns: Columns = {};
  for (const [index, heading] of header.entries()) {
    const field = fieldOf(heading);
    if (field !== undefined) columns[field] ??= index;
  }
  const { name, firstName, lastName, displayName, ...others } = columns;
  if (displayName !== undefined) {
    const hasAccounts =
      name !== undefined && columnCells(table, name).every((cell) => tenantNameSchema.safeParse(cell).success);
    return { ...(hasAccounts && { account: name }), ...others, name: displayName };
  }
  if (firstName !== undefined && lastName !== undefined) return { ...others, firstName, lastName };
  if (name === undefined) return columns;
  const part = firstName ?? lastName;
  if (part === undefined || rows.every(({ cells }) => ` ${cells[name]} `.includes(` ${cells[part]} `)))
    return { ...others, name };
  // "Name" beside "Vorname" is the last name, and "Nombre" beside "Apellidos" the first.
  if (firstName !== undefined) return { ...others, firstName, lastName: name };
  return { ...others, firstName: name, lastName: part };
}

/** Names in Chinese, Japanese and Korean script begin with the family name. Katakana alone spells foreign names. */
function fullName(first: string, last: string): string {
  const isFamilyFirst = /^[\p{sc=Han}\p{sc=Hangul}\p{sc=Hiragana}]/u.test(last) && !/\p{sc=Latin}/u.test(first);
  return isFamilyFirst ? `${last}${first}` : `${first} ${last}`.trim();
}

/** Without invisible marks, and without the apostrophe that kept a spreadsheet from reading a formula. */
const textOf = (cell: Cell | undefined): string =>
  String(cell ?? '')
    .normalize('NFC')
    .replace(/[\u00ad\u200b\u200e\u200f\u202a-\u202e\u2060\ufeff]|(?<=^|;)'(?=[\s"]*[=+\-@])/g, '')
    .replace(/^="(.*)"$/, '$1')
    .replace(/\s+/g, ' ')
    .trim();

function errorIn({
  displayName,
  account,
  email,
  group,
}: Pick<ListedPerson, 'displayName' | 'account' | 'email' | 'group'>): string | undefined {
  if ((displayName ?? account ?? email) === undefined) return 'The row has no name. Add one, or delete the row.';
  if (/#(?:N\/A|REF!|NAME\?|VALUE!)/.test(displayName ?? ''))
    return 'The name is the error of a formula. Correct the cell.';
  const checks = [
    [displayName, displayNameSchema, 'a name. Use up to 100 printable characters'],
    [group, displayNameSchema, 'a group. Use up to 100 printable characters'],
    [
      account,
      tenantNameSchema,
      'an account name. Use up to 40 of a-z, 0-9, dots, hyphens and underscores, or leave the cell empty',
    ],
    [email, emailSchema, 'an email address. Correct it, or leave the cell empty'],
  ] as const;
  const failed = checks.find(([value, schema]) => value !== undefined && !schema.safeParse(value).success);
  return failed && `${quoted(failed[0])} is not ${failed[2]}.`;
}

/** @throws HelioError HELIO-1002 if the file is no such list. The error of a single row is reported in that row. */
export async function readClassList(bytes: Uint8Array): Promise<ClassList> {
  const table = await readTable(bytes);
  const { header, rows } = table;
  if (rows.length === 0) throw unreadable(source, 'it has no rows below its header', 'Add one row for each person.');
  if (rows.length > MAX_PEOPLE)
    throw unreadable(
      source,
      `it has ${counted(rows.length, 'row')}`,
      `Import up to ${counted(MAX_PEOPLE, 'row')} at a time.`,
    );
  const columns = columnsOf(table);
  const amounts = columns.credits === undefined ? [] : columnCells(table, columns.credits);
  const credits = parseNumbers(amounts, { source, column: 'Credits', table });
  const people = rows.map(({ line, cells }, i): ListedPerson => {
    const text = (field: Field): string => textOf(cells[columns[field] ?? -1]);
    // Only these cells can hold a marker such as NA, since Na and Null are also names.
    const optional = (field: Field): string | undefined => (isMissingNumber(text(field)) ? undefined : text(field));
    const login = text('account').toLowerCase() || undefined;
    const isAddress = login?.includes('@') === true;
    const person = {
      displayName: text('name') || fullName(text('firstName'), text('lastName')) || undefined,
      account: isAddress ? undefined : login,
      email: optional('email')?.toLowerCase() ?? (isAddress ? login : undefined),
      group: optional('group'),
    };
    const amount = credits.values[i] ?? Number.NaN;
    const isAmount = amount >= 0 && amount <= MAX_CREDITS && symbolOf(amounts[i]) !== '%';
    const isBlank = isMissingNumber(amounts[i]) && !text('credits').startsWith('#');
    const amountError = `${quoted(amounts[i])} is not an amount of credits. Use a number from 0 to one million.`;
    return {
      line,
      ...person,
      creditsMicro: isAmount ? Math.round(amount * MICRO) : undefined,
      error: errorIn(person) ?? (isAmount || isBlank ? undefined : amountError),
    };
  });
  const unused = header.filter((_, index) => !Object.values(columns).includes(index));
  const notices = [...table.notices, ...credits.notices];
  if (!header.some(namesPerson)) notices.push('Every line is read as a name, also the first.');
  if (unused.length > 0)
    notices.push(`These columns are not used or stored: ${unused.slice(0, 30).map(quoted).join(', ')}.`);
  return { people, notices };
}
