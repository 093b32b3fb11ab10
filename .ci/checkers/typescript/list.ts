// Lists the entry points of the TypeScript client and all that they export, for compare.py: `node list.ts ROOT`.
//
// A type that is exported is listed once, under its name. Any other type of the package is listed in each place where
// it is used, so that it can be renamed. Of a type from elsewhere, only its name and its arguments are listed.

import { readFileSync } from "node:fs";
import { dirname, join, resolve } from "node:path";
import ts from "typescript";

/** The package, and the one through which npm installs it from a git URL. */
const MANIFESTS = ["client/typescript/package.json", "package.json"];

/** A place in the interface. */
interface Place {
  path: string;
  /** True if programs supply the value here, and false if they receive it. */
  isInput: boolean;
  /** The unexported types on the way here, so that one that refers to itself is listed once. */
  within: ts.Type[];
}

const root = resolve(process.argv[2] ?? ".");
const sources = join(root, "client/typescript/src");
const facts = new Set<string>();
const entryPoints = readEntryPoints();
const program = ts.createProgram([...entryPoints.values()], {
  strict: true,
  module: ts.ModuleKind.NodeNext,
  lib: ["lib.es2023.d.ts", "lib.esnext.disposable.d.ts"],
  types: ["node"],
  typeRoots: [join(import.meta.dirname, "node_modules/@types")],
  // Only one of the two versions could have the peer dependencies installed, so neither may find them.
  paths: {
    bullmq: [join(import.meta.dirname, "peer.d.ts")],
    "@temporalio/*": [join(import.meta.dirname, "peer.d.ts")],
  },
});
const checker = program.getTypeChecker();
const exportedTypes = new Map<ts.Symbol, string>();
const listedAsInput = new Set<ts.Symbol>();

/** The source file of each entry point, by the name under which programs import it. */
function readEntryPoints(): Map<string, string> {
  const files = new Map<string, string>();
  for (const manifest of MANIFESTS) {
    const { name, exports } = JSON.parse(readFileSync(join(root, manifest), "utf8")) as {
      name: string;
      exports: Record<string, string>;
    };
    for (const [subpath, built] of Object.entries(exports)) {
      facts.add(`${manifest} exports ${join(name, subpath)}`);
      const source = join(root, dirname(manifest), built.replace(/\bdist\/(.*)\.js$/, "src/$1.ts"));
      if (!source.endsWith(".ts")) continue;
      if ((files.get(join(name, subpath)) ?? source) !== source) throw new Error(`the manifests differ in ${subpath}`);
      files.set(join(name, subpath), source);
    }
  }
  return files;
}

function isOurs(symbol: ts.Symbol | undefined): boolean {
  return symbol?.declarations?.some((it) => it.getSourceFile().fileName.startsWith(sources)) ?? false;
}

/** False for what the package's declaration files hide or leave out. */
function isPublic(declaration: ts.Declaration): boolean {
  const name = ts.getNameOfDeclaration(declaration);
  return (
    !(name && ts.isPrivateIdentifier(name)) &&
    !(ts.getCombinedModifierFlags(declaration) & ts.ModifierFlags.Private) &&
    !ts.getJSDocTags(declaration).some((tag) => tag.tagName.text === "internal")
  );
}

/** Lists a type where it is used. */
function listUse(type: ts.Type, place: Place): void {
  const symbol = type.aliasSymbol ?? type.getSymbol();
  const name = symbol && exportedTypes.get(symbol);
  if (!name) {
    listStructure(type, place);
    return;
  }
  facts.add(`${place.path} may be ${symbol.name}`);
  if (place.isInput && !listedAsInput.has(symbol) && !(symbol.flags & ts.SymbolFlags.Class)) {
    listedAsInput.add(symbol);
    listStructure(checker.getDeclaredTypeOfSymbol(symbol), { path: `${name} as input`, isInput: true, within: [] });
  }
}

/** Lists what a type consists of. */
function listStructure(type: ts.Type, place: Place): void {
  if (place.within.includes(type)) return;
  const inner = { ...place, within: [...place.within, type] };
  const symbol = type.getSymbol();
  if (type.isUnionOrIntersection()) {
    for (const member of type.types) listUse(member, inner);
  } else if (!(type.flags & ts.TypeFlags.Object)) {
    const name = type.flags & ts.TypeFlags.TypeParameter ? "a type parameter" : checker.typeToString(type);
    const needsCheck = !place.isInput && type.flags & (ts.TypeFlags.Undefined | ts.TypeFlags.Null);
    facts.add(`${place.path} ${needsCheck ? "requires a check for" : "may be"} ${name}`);
  } else if (
    isOurs(symbol) ||
    (type as ts.ObjectType).objectFlags & (ts.ObjectFlags.Anonymous | ts.ObjectFlags.Mapped)
  ) {
    listMembers(type, inner);
  } else {
    facts.add(`${place.path} may be ${symbol?.name ?? "a tuple"}`);
    const isGeneric = (type as ts.ObjectType).objectFlags & ts.ObjectFlags.Reference;
    const typeArguments = isGeneric ? checker.getTypeArguments(type as ts.TypeReference) : [];
    for (const [at, argument] of typeArguments.entries()) listAt(`<${at}>`, argument, inner);
  }
}

/** Lists a part of the type at `place`, such as a property or a result. */
function listAt(step: string, type: ts.Type, place: Place): void {
  facts.add(place.path + step);
  listUse(type, { ...place, path: place.path + step });
}

function listMembers(type: ts.Type, place: Place): void {
  facts.add(place.path);
  for (const base of type.isClass() ? checker.getBaseTypes(type) : []) {
    facts.add(`${place.path} extends ${base.symbol.name}`);
  }
  for (const property of type.getProperties()) {
    const declaration = property.declarations?.[0];
    if (property.flags & ts.SymbolFlags.Prototype) continue;
    if (declaration && !(isOurs(property) && isPublic(declaration))) continue;
    // The compiler's name for a property such as `[Symbol.dispose]` ends in a serial number.
    const name = property.name.replace(/^__(@\w+)@\d+$/, "$1");
    if (place.isInput && !(property.flags & ts.SymbolFlags.Optional)) facts.add(`${place.path} requires ${name}`);
    listAt(`.${name}`, checker.getTypeOfSymbol(property), place);
  }
  for (const index of checker.getIndexInfosOfType(type)) {
    listAt(`[${checker.typeToString(index.keyType)}]`, index.type, place);
  }
  for (const signature of type.getCallSignatures()) listSignature(signature, place);
  for (const signature of type.getConstructSignatures()) {
    listSignature(signature, { ...place, path: `new ${place.path}` });
  }
}

function listSignature(signature: ts.Signature, place: Place): void {
  if (signature.declaration && !isPublic(signature.declaration)) return;
  facts.add(place.path);
  for (const [at, parameter] of signature.parameters.entries()) {
    const declaration = parameter.valueDeclaration as ts.ParameterDeclaration;
    // A function that programs supply may ignore its arguments.
    if (!place.isInput && !checker.isOptionalParameter(declaration) && !declaration.dotDotDotToken) {
      facts.add(`${place.path} requires argument ${at}`);
    }
    listAt(`(${at})`, checker.getTypeOfSymbol(parameter), { ...place, isInput: !place.isInput });
  }
  listAt("()", signature.getReturnType(), place);
}

/** Each export's path, its definition, and whether programs can use it as a value. */
function* exportsOf(entryPoint: string, file: string): Generator<[string, ts.Symbol, boolean]> {
  const source = program.getSourceFile(file);
  const module = source && checker.getSymbolAtLocation(source);
  if (!module) throw new Error(`${entryPoint} has no module at ${file}`);
  for (const exported of checker.getExportsOfModule(module)) {
    const symbol = exported.flags & ts.SymbolFlags.Alias ? checker.getAliasedSymbol(exported) : exported;
    const isTypeOnly = exported.declarations?.some(ts.isTypeOnlyImportOrExportDeclaration);
    if (symbol.declarations?.every(isPublic)) {
      yield [`${entryPoint}:${exported.name}`, symbol, !isTypeOnly && (symbol.flags & ts.SymbolFlags.Value) !== 0];
    }
  }
}

const exports = [...entryPoints].flatMap(([entryPoint, file]) => [...exportsOf(entryPoint, file)]);
for (const [path, symbol] of exports) {
  if (symbol.flags & ts.SymbolFlags.Type && !exportedTypes.has(symbol)) exportedTypes.set(symbol, path);
}
for (const [path, symbol, isValue] of exports) {
  facts.add(path);
  if (symbol.flags & ts.SymbolFlags.Type) {
    listStructure(checker.getDeclaredTypeOfSymbol(symbol), { path, isInput: false, within: [] });
  }
  if (isValue) {
    facts.add(`value ${path}`);
    listStructure(checker.getTypeOfSymbol(symbol), { path: `value ${path}`, isInput: false, within: [] });
  }
}
console.log([...facts].join("\n"));
