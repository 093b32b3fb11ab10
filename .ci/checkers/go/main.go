// Lists the exported interface of the Go client's root package, for compare.py: `go run . ROOT`.
package main

import (
	"fmt"
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: go run . ROOT")
	}
	pkg, err := load(filepath.Join(os.Args[1], "client", "go"))
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("package", pkg.Name(), "at", pkg.Path())
	for _, name := range pkg.Scope().Names() {
		if object := pkg.Scope().Lookup(name); object.Exported() {
			listObject(object)
		}
	}
}

// load compiles the package in a folder, and reads its types from the compiler's export data.
func load(folder string) (*types.Package, error) {
	command := exec.Command("go", "list", "-export", "-f", "{{.ImportPath}} {{.Export}}", ".")
	command.Dir, command.Stderr = folder, os.Stderr
	output, err := command.Output()
	if err != nil {
		return nil, fmt.Errorf("compiling %s: %w", folder, err)
	}
	path, file, _ := strings.Cut(strings.TrimSpace(string(output)), " ")
	open := func(string) (io.ReadCloser, error) { return os.Open(file) }
	return importer.ForCompiler(token.NewFileSet(), "gc", open).Import(path)
}

func listObject(object types.Object) {
	name := object.Name()
	switch object := object.(type) {
	case *types.Const:
		fmt.Println("const", name, spell(object.Type()), "=", object.Val().ExactString())
	case *types.Var:
		fmt.Println("var", name, spell(object.Type()))
	case *types.Func:
		fmt.Println("func", name, spell(object.Type()))
	case *types.TypeName:
		listType(name, object.Type())
	}
}

func listType(name string, named types.Type) {
	if types.Comparable(named) {
		fmt.Println("type", name, "is comparable")
	}
	if fields, isStruct := named.Underlying().(*types.Struct); isStruct {
		fmt.Println("type", name, "struct")
		listFields(name, fields)
	} else {
		// An interface is spelled whole, because one more method breaks the programs that implement it.
		fmt.Println("type", name, spell(named.Underlying()))
	}
	for receiver, methodsOf := range map[string]types.Type{name: named, "*" + name: types.NewPointer(named)} {
		for method := range types.NewMethodSet(methodsOf).Methods() {
			if method.Obj().Exported() {
				fmt.Printf("method (%s) %s %s\n", receiver, method.Obj().Name(), spell(method.Type()))
			}
		}
	}
}

// listFields also lists the fields that an embedded struct promotes.
func listFields(owner string, fields *types.Struct) {
	for field := range fields.Fields() {
		if field.Exported() {
			fmt.Println("field", owner+"."+field.Name(), spell(field.Type()))
		}
		if embedded, isStruct := field.Type().Underlying().(*types.Struct); isStruct && field.Embedded() {
			listFields(owner, embedded)
		}
	}
}

// spell writes a type. It leaves out the names of a function's parameters and results, which callers cannot rely on.
func spell(spelled types.Type) string {
	signature, isFunction := spelled.(*types.Signature)
	if !isFunction {
		return types.TypeString(spelled, (*types.Package).Name)
	}
	variadic := ""
	if signature.Variadic() {
		variadic = "..."
	}
	return fmt.Sprintf("func(%s%s) (%s)", spellAll(signature.Params()), variadic, spellAll(signature.Results()))
}

func spellAll(tuple *types.Tuple) string {
	var spelled []string
	for variable := range tuple.Variables() {
		spelled = append(spelled, spell(variable.Type()))
	}
	return strings.Join(spelled, ", ")
}
