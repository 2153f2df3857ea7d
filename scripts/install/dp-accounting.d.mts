export function installDpAccounting(): string;
