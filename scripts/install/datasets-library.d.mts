export function installDatasetsLibrary(): string;
