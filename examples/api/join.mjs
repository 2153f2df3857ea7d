// Usage: node join.mjs INVITATION (serve.mjs prints one)
import { join } from 'heliotrope';

const island = join(process.argv[2], { name: 'example', threads: 1 });
for await (const { sentence } of island) console.log(sentence);
console.log(`ending: ${(await island).ending}`);
